package logqueue

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func text(w io.Writer) *slog.Logger {
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelError}))
}

// sink is a log whose writes wait until open is closed.
type sink struct {
	open    chan struct{}
	err     error
	text    strings.Builder
	longest int
}

func (s *sink) Write(p []byte) (int, error) {
	if <-s.open; s.err != nil {
		return 0, s.err
	}
	s.longest = max(s.longest, len(p))
	return s.text.Write(p)
}

func line(i int) string { return fmt.Sprintf("%0199d\n", i) }

func TestEveryLineIsWrittenOrCounted(t *testing.T) {
	const held = maxBytes / (200 + lineOverhead)
	for _, extra := range []int{0, 1, 3 * held} {
		synctest.Test(t, func(t *testing.T) {
			out, before := &sink{open: make(chan struct{})}, Dropped()
			q := New(out, pipeBatch, text)
			io.WriteString(q, "first\n")
			synctest.Wait()
			var want strings.Builder
			for i := range held + extra {
				if io.WriteString(q, line(i)); i >= extra {
					want.WriteString(line(i))
				}
			}
			close(out.open)
			q.Flush()
			notice, whole := strings.CutSuffix(strings.TrimPrefix(out.text.String(), "first\n"), want.String())
			if !whole || Dropped()-before != uint64(extra) || out.longest > pipeBatch {
				t.Fatalf("with %d lines too many: newest kept %t, %d dropped, a write of %d bytes", extra, whole, Dropped()-before, out.longest)
			}
			if counts := strings.HasSuffix(notice, fmt.Sprintf(" lines=%d\n", extra)); counts != (extra > 0) || strings.Count(notice, "\n") != min(extra, 1) {
				t.Errorf("with %d lines too many, the notice is %q", extra, notice)
			}
		})
	}
}

func TestFailedWritesAreReportedWhenTheLogWorksAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &sink{open: make(chan struct{}), err: errors.New("full")}
		close(out.open)
		q := New(out, 0, text)
		for _, err := range []error{out.err, out.err, nil, nil} {
			out.err = err
			io.WriteString(q, "line\n")
			q.Flush()
		}
		if got := out.text.String(); !strings.HasSuffix(got, " lines=2\nline\nline\n") || strings.Count(got, "\n") != 3 {
			t.Errorf("got %q", got)
		}
	})
}

func TestBlockedLogDelaysAnExitOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out, began := &sink{open: make(chan struct{})}, time.Now()
		q := New(out, 0, text)
		io.WriteString(q, "stuck\nin one write\n")
		io.WriteString(q, "behind it\n")
		q.Flush()
		q.Close()
		io.WriteString(q, "late\n")
		close(out.open)
		if synctest.Wait(); time.Since(began) != flushWait || out.text.String() != "stuck\nin one write\n" {
			t.Errorf("after %v the log has %q", time.Since(began), &out.text)
		}
	})
}

func TestDescriptorsOfOneFileShareAQueue(t *testing.T) {
	dir := t.TempDir()
	var files []*os.File
	for _, name := range []string{"/a", "/a", "/b"} {
		f, err := os.Create(dir + name)
		if err != nil || To(f) != f {
			t.Fatalf("a file has a queue before Divert: %v", err)
		}
		defer f.Close()
		Divert(f, text)
		files = append(files, f)
	}
	io.WriteString(To(files[2]), "last words\n")
	Flush()
	if got, _ := os.ReadFile(dir + "/b"); To(files[0]) != To(files[1]) || To(files[0]) == To(files[2]) || string(got) != "last words\n" {
		t.Errorf("the queues are %p, %p and %p; the last has written %q", To(files[0]), To(files[1]), To(files[2]), got)
	}
}
