package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/internal/version"
	"github.com/distrifs/distrifs/proto"
)

// program is a command like ours, and what its last run saw.
type program struct {
	*cobra.Command
	ran      string
	args     []string
	master   *string
	size     *Size
	patience *time.Duration
	deep     *bool
	dirs     *[]string
}

func newProgram() *program {
	p := &program{Command: &cobra.Command{Use: "tool", Long: "A long story.", Example: "tool cp a b\ntool rm a"}}
	p.master = p.PersistentFlags().String("master", "127.0.0.1:9420", "address of the master")
	cp := &cobra.Command{Use: "cp SRC... DST", Short: "Copy", Args: Args(2, -1), RunE: p.record}
	p.deep = cp.Flags().BoolP("recursive", "r", false, "directories too")
	p.size = SizeFlag(cp.Flags(), "chunk-size", 64<<20, "size of a chunk")
	p.patience = cp.Flags().Duration("io-timeout", time.Minute, "timeout")
	p.dirs = cp.Flags().StringSlice("dir", nil, "directories")
	MarkSettings(p.PersistentFlags(), "master")
	MarkSettings(cp.Flags(), "chunk-size", "io-timeout", "dir")
	p.AddCommand(cp, &cobra.Command{Use: "rm PATH", Short: "Remove", Args: Args(1, 1), RunE: p.record})
	return p
}

func (p *program) record(c *cobra.Command, args []string) error {
	if args[0] == "/" {
		return Usagef("%s cannot be removed", args[0])
	}
	p.ran, p.args = c.Name(), args
	return nil
}

func (p *program) exec(env map[string]string, args ...string) (stdout string, err error) {
	var out bytes.Buffer
	err = Execute(context.Background(), p.Command, args, &out, func(name string) (string, bool) {
		value, ok := env[name]
		return value, ok
	})
	return out.String(), err
}

func TestVerbsAndFlags(t *testing.T) {
	for _, line := range []string{
		"--master=h:1 cp -r a b c --io-timeout 3s --chunk-size 1GiB --dir x --dir y",
		"cp --master h:1 a --recursive b c --io-timeout=3s --chunk-size=1GiB --dir x,y",
	} {
		p := newProgram()
		if _, err := p.exec(nil, strings.Fields(line)...); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		if p.ran != "cp" || !slices.Equal(p.args, []string{"a", "b", "c"}) || *p.master != "h:1" || !*p.deep ||
			*p.patience != 3*time.Second || *p.size != 1<<30 || !slices.Equal(*p.dirs, []string{"x", "y"}) {
			t.Errorf("%s: ran %q %q, master %s, recursive %v, %v, %v, %q", line, p.ran, p.args, *p.master, *p.deep, *p.patience, *p.size, *p.dirs)
		}
	}
}

func TestFlagWinsOverEnvironmentOverDefault(t *testing.T) {
	env := map[string]string{"DISTRIFS_MASTER": "env:1", "DISTRIFS_CHUNK_SIZE": "2MiB", "DISTRIFS_IO_TIMEOUT": "", "DISTRIFS_DIR": "x,y", "DISTRIFS_HELP": "1", "DISTRIFS_RECURSIVE": "1"}
	p := newProgram()
	if _, err := p.exec(env, "cp", "--chunk-size=4MiB", "a", "b"); err != nil {
		t.Fatal(err)
	}
	if *p.master != "env:1" || *p.size != 4<<20 || *p.patience != time.Minute || !slices.Equal(*p.dirs, []string{"x", "y"}) || *p.deep {
		t.Errorf("master %s, size %v, patience %v, dirs %q, recursive %v", *p.master, *p.size, *p.patience, *p.dirs, *p.deep)
	}
}

func TestErrorsAreOneLineWithARemedyAndNothingRuns(t *testing.T) {
	for _, c := range []struct {
		line string
		env  map[string]string
		want []string
	}{
		{"", nil, []string{"missing command", "cp, rm", "see 'tool --help'"}},
		{"remove a b", nil, []string{`unknown command "remove"`, "cp, rm"}},
		{"cpp a b", nil, []string{`unknown command "cpp"`, "did you mean cp?"}},
		{"cp a", nil, []string{`after "a"`, "SRC... DST", "see 'tool cp --help'"}},
		{"rm", nil, []string{"missing arguments: expected PATH"}},
		{"rm a b", nil, []string{`unexpected argument "b"`}},
		{"rm --force a", nil, []string{"unknown flag: --force", "see 'tool rm --help'"}},
		{"cp --chunk-size 64Mbit a b", nil, []string{"--chunk-size", "64MiB"}},
		{"cp a b", map[string]string{"DISTRIFS_CHUNK_SIZE": "much"}, []string{"DISTRIFS_CHUNK_SIZE", `"much"`, "64MiB"}},
		{"cp a b", map[string]string{"DISTRIFS_IO_TIMEOUT": "3"}, []string{"DISTRIFS_IO_TIMEOUT", "--io-timeout"}},
		{"rm /", nil, []string{"/ cannot be removed; see 'tool rm --help'"}},
	} {
		p := newProgram()
		_, err := p.exec(c.env, strings.Fields(c.line)...)
		if err == nil || p.ran != "" {
			t.Errorf("%q: error %v, ran %q", c.line, err, p.ran)
			continue
		}
		for _, want := range c.want {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%q: %q does not say %q", c.line, err, want)
			}
		}
		if strings.Contains(err.Error(), "\n") {
			t.Errorf("%q: more than one line: %q", c.line, err)
		}
	}
}

func TestOneLine(t *testing.T) {
	if got := OneLine("open x:\n\tbad\r\n\nuse y\n"); got != "open x: bad; use y" {
		t.Errorf("OneLine = %q", got)
	}
}

func TestANameInAnErrorIsEscapedOnce(t *testing.T) {
	const name, escaped = "/a\n\xff\u202eé\n", `/a\n\xff\u202eé\n`
	err := errors.Join(proto.E(proto.NotFound, "stat", name, ""), fmt.Errorf("copy: %w", &os.PathError{Op: "open", Path: name, Err: syscall.EIO}))
	want := "stat " + escaped + ": not found; copy: open " + escaped + ": input/output error"
	if got := OneLine(escapeNames(err.Error(), err)); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestHelpAndVersion(t *testing.T) {
	for line, wants := range map[string][]string{
		"--help":       {"tool [command]", "A long story.", "Copy", "--master", "\n  tool rm a", "DISTRIFS_MASTER"},
		"-h":           {"A long story."},
		"help":         {"A long story."},
		"cp --help":    {"Copy", "tool cp SRC... DST", "--chunk-size size", "(default 64MiB)", "--master", "-r, --recursive"},
		"cp -h":        {"tool cp SRC... DST"},
		"help cp":      {"tool cp SRC... DST"},
		"help rm -- a": {"tool rm PATH"},
		"cp --version": {"tool " + version.Current().String() + "\n"},
		"--version":    {"tool " + version.Current().String() + "\n"},
	} {
		p := newProgram()
		out, err := p.exec(map[string]string{"DISTRIFS_CHUNK_SIZE": "bad"}, strings.Fields(line)...)
		if err != nil || p.ran != "" {
			t.Errorf("%q: error %v, ran %q", line, err, p.ran)
		}
		for _, want := range wants {
			if !strings.Contains(out, want) {
				t.Errorf("%q does not print %q:\n%s", line, want, out)
			}
		}
	}
}

func TestSize(t *testing.T) {
	for text, want := range map[string]Size{"0": 0, "4096": 4096, "7B": 7, "3KiB": 3 << 10, "64MiB": 64 << 20, "1GiB": 1 << 30, "2TiB": 2 << 40, "8191PiB": 8191 << 50, "007": 7,
		"64M": 64 << 20, "64mb": 64 << 20, "64 MiB": 64 << 20, "64Mi": 64 << 20, "64mib": 64 << 20, " 64": 64, "010k": 10 << 10,
		"1.5GiB": 3 << 29, "0.1K": 102, "100 MB/s": 100 << 20, "512 bytes": 512} {
		got, err := ParseSize(text)
		if err != nil || got != want {
			t.Errorf("ParseSize(%q) = %d, %v; want %d", text, got, err, want)
		}
		if again, err := ParseSize(got.String()); err != nil || again != got {
			t.Errorf("%d prints as %q, which reads as %d, %v", got, got.String(), again, err)
		}
	}
	for _, text := range []string{"", "MiB", "-1", "+1", "1,5GiB", "1.024", "64Mbps", "64iB", "6 4", "0x10", "1_000", "1e3", "8192PiB", "9223372036854775808", "1MiBMiB", "٣"} {
		if got, err := ParseSize(text); err == nil {
			t.Errorf("ParseSize(%q) = %d, want an error", text, got)
		}
	}
	if got := Size(64 << 20).String(); got != "64MiB" {
		t.Errorf("64 MiB prints as %q", got)
	}
}

func TestLogging(t *testing.T) {
	c := &cobra.Command{}
	logging := LogFlags(c.Flags())
	if err := c.Flags().Parse([]string{"--log-level", "WARN", "--log-format", "json"}); err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	logger := logging.LoggerTo(&out)
	logger.Info("quiet")
	logger.Warn("loud", "path", "/x")
	if text := out.String(); strings.Contains(text, "quiet") || !strings.Contains(text, `"msg":"loud","path":"/x"`) {
		t.Errorf("logged %q", text)
	}
	if got := strings.Join(logging.Args(), " "); got != "--log-level=warn --log-format=json" {
		t.Errorf("Args = %q", got)
	}
	logging.SetLevel(slog.LevelDebug)
	if !logging.LoggerTo(&out).Enabled(context.Background(), slog.LevelDebug) {
		t.Error("SetLevel had no effect")
	}
	for _, bad := range []string{"--log-level=loud", "--log-level=info+1", "--log-format=xml"} {
		if err := c.Flags().Parse([]string{bad}); err == nil {
			t.Errorf("%s was accepted", bad)
		}
	}
}

// TestMain lets the test binary stand in for a program that waits for signals.
func TestMain(m *testing.M) {
	mode := os.Getenv("CLI_TEST_MODE")
	if mode == "" {
		os.Exit(m.Run())
	}
	c := &cobra.Command{Use: "waiter"}
	c.RunE = func(c *cobra.Command, _ []string) error {
		ctx := c.Context()
		os.Stdout.WriteString("ready\n")
		<-ctx.Done()
		if mode == "stubborn" {
			os.Stdout.WriteString("going\n")
			select {}
		}
		return errors.New("wait:\n" + context.Cause(ctx).Error())
	}
	os.Args = []string{"/usr/bin/waiter"}
	Main(c)
}

// child is a process of this binary that has said it is ready.
func child(t *testing.T, mode string) (cmd *exec.Cmd, expect func(string), stderr *bytes.Buffer) {
	t.Helper()
	cmd = exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), "CLI_TEST_MODE="+mode)
	stderr = &bytes.Buffer{}
	cmd.Stderr = stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Process.Kill() })
	expect = func(line string) {
		t.Helper()
		buf := make([]byte, len(line)+1)
		if n, _ := out.Read(buf); string(buf[:n]) != line+"\n" {
			t.Fatalf("the child said %q, want %q", buf[:n], line)
		}
	}
	expect("ready")
	return cmd, expect, stderr
}

func TestASignalEndsTheContext(t *testing.T) {
	for _, sig := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM} {
		cmd, _, stderr := child(t, "polite")
		cmd.Process.Signal(sig)
		cmd.Wait()
		if code := cmd.ProcessState.ExitCode(); code != 1 || stderr.String() != "waiter: wait: interrupted by a signal\n" {
			t.Errorf("%v: exit code %d, stderr %q", sig, code, stderr)
		}
	}
}

func TestASecondSignalExitsAtOnce(t *testing.T) {
	cmd, expect, _ := child(t, "stubborn")
	cmd.Process.Signal(syscall.SIGTERM)
	expect("going")
	cmd.Process.Signal(syscall.SIGINT)
	cmd.Wait()
	if code := cmd.ProcessState.ExitCode(); code != 1 {
		t.Errorf("exit code %d (%v)", code, cmd.ProcessState)
	}
}
