package service

import (
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

func textLogger(w io.Writer) *slog.Logger {
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// listen returns a function that receives the next datagram.
func listen(t *testing.T, socket string) func() string {
	conn, err := net.ListenPacket("unixgram", socket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return func() string {
		t.Helper()
		_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
		buf := make([]byte, 4096)
		n, _, err := conn.ReadFrom(buf)
		if err != nil {
			t.Fatal(err)
		}
		return string(buf[:n])
	}
}

func TestSyslogSendsOneLinePerRecordAtItsPriority(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "log")
	log, flush := SyslogLogger(socket, "tag", textLogger)
	log = log.With("mount", "/m")
	log.Info("the first attempt to connect fails")
	flush()
	receive := listen(t, socket)
	log.Info("the second succeeds")
	if got := receive() + receive(); !regexp.MustCompile(`^<28>.* lines=1\n<30>.*second`).MatchString(got) {
		t.Errorf("got %q", got)
	}
	for level, priority := range map[slog.Level]string{slog.LevelDebug: "31", slog.LevelInfo: "30", slog.LevelWarn: "28", slog.LevelError: "27"} {
		log.Log(t.Context(), level, "hello", "name", "a\nb")
		want := `^<` + priority + `>.* tag\[\d+\]: level=` + level.String() + ` msg=hello mount=/m name="a\\nb"\n$`
		if got := receive(); !regexp.MustCompile(want).MatchString(got) {
			t.Errorf("got %q, want %s", got, want)
		}
	}
}

func TestStuckSyslogDoesNotBlockAndDropsAreReported(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "log")
	receive := listen(t, socket)
	log, _ := SyslogLogger(socket, "tag", textLogger)
	for range 10_000 {
		log.Info(strings.Repeat("flood", 200))
	}
	for range 10_000 {
		if strings.Contains(receive(), "dropped lines") {
			return
		}
	}
	t.Error("no message reported the drops")
}
