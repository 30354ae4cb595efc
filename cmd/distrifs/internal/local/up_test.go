//go:build linux

package local

import (
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/clusterdir"
	"github.com/distrifs/distrifs/cmd/internal/cli"
)

func TestSettle(t *testing.T) {
	old := clusterdir.Settings{Port: 9500, Chunkservers: 3, Replicas: 2, ChunkSize: 1 << 20}
	for _, c := range []struct {
		name string
		old  clusterdir.Settings
		args string
		want clusterdir.Settings // zero: refused
		say  string
	}{
		{"a new one", clusterdir.Settings{}, "", clusterdir.Settings{Port: 9420, Chunkservers: 3, Replicas: 3, ChunkSize: 64 << 20}, ""},
		{"a new small one", clusterdir.Settings{}, "--chunkservers 1", clusterdir.Settings{Port: 9420, Chunkservers: 1, Replicas: 1, ChunkSize: 64 << 20}, ""},
		{"the same again", old, "", old, ""},
		{"the same, spelled out", old, "--port 9500 --chunkservers 3 --replicas 2 --chunk-size 1MiB", old, ""},
		{"another port and one server more", old, "--port 9600 --chunkservers 4", clusterdir.Settings{Port: 9600, Chunkservers: 4, Replicas: 2, ChunkSize: 1 << 20}, ""},
		{"fewer servers", old, "--chunkservers 2", clusterdir.Settings{}, "has 3"},
		{"other replicas", old, "--replicas 3", clusterdir.Settings{}, "has 2"},
		{"another chunk size", old, "--chunk-size 64MiB", clusterdir.Settings{}, "has 1MiB"},
		{"replicas wanted later", clusterdir.Settings{}, "--chunkservers 2 --replicas 3", clusterdir.Settings{Port: 9420, Chunkservers: 2, Replicas: 3, ChunkSize: 64 << 20}, ""},
		{"too few for any write", clusterdir.Settings{}, "--chunkservers 1 --replicas 2", clusterdir.Settings{}, "--replicas 2"},
		{"a crooked chunk size", clusterdir.Settings{}, "--chunk-size 3MiB", clusterdir.Settings{}, "power of two"},
		{"a small chunk size", clusterdir.Settings{}, "--chunk-size 512KiB", clusterdir.Settings{}, "power of two"},
		{"no servers", clusterdir.Settings{}, "--chunkservers 0", clusterdir.Settings{}, "--chunkservers 0"},
		{"no port", clusterdir.Settings{}, "--port 65535", clusterdir.Settings{}, "--port 65535"},
	} {
		o := &upOptions{dir: "/x", flags: pflag.NewFlagSet("up", pflag.ContinueOnError), chunkSize: new(cli.Size)}
		*o.chunkSize = 64 << 20
		o.flags.IntVar(&o.port, "port", clusterdir.DefaultPort, "")
		o.flags.IntVar(&o.chunkservers, "chunkservers", 3, "")
		o.flags.IntVar(&o.replicas, "replicas", 3, "")
		o.flags.Var(o.chunkSize, "chunk-size", "")
		if err := o.flags.Parse(strings.Fields(c.args)); err != nil {
			t.Fatal(err)
		}
		got, err := o.mergeSettings(c.old)
		if c.say != "" {
			if err == nil || !strings.Contains(err.Error(), c.say) {
				t.Errorf("%s: error %v, want one that says %q", c.name, err, c.say)
			}
		} else if err != nil || got != c.want {
			t.Errorf("%s: %+v, %v; want %+v", c.name, got, err, c.want)
		}
	}
}

func TestSummaryTellsOfTooFewChunkservers(t *testing.T) {
	o := &upOptions{dir: "/d"}
	for replicas, want := range map[int]string{3: "chunkservers, 3 replicas per chunk", 4: "too few for 4 replicas"} {
		if text := o.summary(clusterdir.Settings{Port: 1, Chunkservers: 3, Replicas: replicas}, "", true); !strings.Contains(text, want) {
			t.Errorf("%d replicas: %q", replicas, text)
		}
	}
}

// The error must explain that the directory may hold another user's cluster.
func TestUpInAFolderOfAnotherUser(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("becoming another user needs root")
	}
	dir, err := os.MkdirTemp("", "distrifs-owner-") // not below t.TempDir, which others may not enter
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(dir+"/log", 0o755); err != nil {
		t.Fatal(err)
	}
	answer := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, because the thread changes its user
		if _, _, errno := unix.RawSyscall(unix.SYS_SETRESUID, 65534, 65534, 65534); errno != 0 {
			answer <- errno
			return
		}
		answer <- (&upOptions{dir: dir, detach: true}).run(t.Context())
	}()
	if err := <-answer; err == nil || !strings.Contains(err.Error(), dir+": permission denied") || !strings.Contains(err.Error(), "--dir") {
		t.Errorf("error %v", err)
	}
}
