package operators

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// local is a cluster of `distrifs up`.
type local struct {
	*cluster.Cluster
	t          *testing.T
	dir, mount string
	config     string // the user's XDG_CONFIG_HOME, through which commands find the credentials
	port       int
}

// member is a process as cluster.json lists it.
type member struct {
	Role    string
	Index   int
	Pid     int
	Address string
}

// newLocal prepares one, which is taken down and purged with the test.
func newLocal(t *testing.T) *local {
	t.Helper()
	c := cluster.Bare(t)
	l := &local{Cluster: c, t: t, dir: filepath.Join(c.Dir, "cluster"), mount: filepath.Join(c.Dir, "mount"), port: cluster.FreePorts(t, 8)}
	l.config = filepath.Join(c.Dir, "config")
	expect.NoError(t, os.Mkdir(l.mount, 0o755))
	t.Cleanup(func() {
		if _, err := os.Stat(filepath.Join(l.dir, "cluster.json")); errors.Is(err, os.ErrNotExist) {
			return
		}
		if t.Failed() {
			out, _ := l.Command("/", "bash", "-c", `tail -n 40 "$0"/log/*.log`, l.dir).Wait(cluster.StopLimit)
			t.Log(out)
		}
		if out, err := l.distrifs("down", "--dir", l.dir, "--purge"); err != nil {
			t.Errorf("%v: %s", err, out)
		}
	})
	return l
}

// distrifs runs the command to its end.
func (l *local) distrifs(args ...string) (string, error) {
	l.t.Helper()
	return l.asUser(append([]string{cluster.Binary(l.t, "distrifs")}, args...)...).Wait(cluster.JobLimit)
}

// asUser starts a command in the environment of the cluster's user.
func (l *local) asUser(command ...string) *cluster.Job {
	l.t.Helper()
	env := []string{"DISTRIFS_MASTER=127.0.0.1:" + strconv.Itoa(l.port), "XDG_CONFIG_HOME=" + l.config, auth.SearchVariable + "="}
	return l.Command(l.Dir, "env", append(env, command...)...)
}

// must runs a command that has to succeed.
func (l *local) must(args ...string) string {
	l.t.Helper()
	out, err := l.distrifs(args...)
	if err != nil {
		l.t.Fatalf("distrifs %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return out
}

// refused runs a command that has to fail, in one line that says all the words.
func (l *local) refused(words []string, args ...string) {
	l.t.Helper()
	out, err := l.distrifs(args...)
	lines := strings.Split(strings.TrimSpace(out), "\n")
	last := lines[len(lines)-1]
	if err == nil || err.Error() != "exit status 1" || !strings.HasPrefix(last, "distrifs: ") {
		l.t.Fatalf("distrifs %s: %v\n%s\nwant exit code 1 and one line", strings.Join(args, " "), err, out)
	}
	for _, word := range words {
		if !strings.Contains(last, word) {
			l.t.Errorf("distrifs %s says %q, want %q in it", strings.Join(args, " "), last, word)
		}
	}
}

// up starts the cluster, with its mount, in the background.
func (l *local) up(args ...string) {
	l.t.Helper()
	l.must(append([]string{"up", "--detach", "--dir", l.dir, "--mount", l.mount}, args...)...)
}

func (l *local) members() []member {
	l.t.Helper()
	text, err := os.ReadFile(filepath.Join(l.dir, "cluster.json"))
	expect.NoError(l.t, err)
	var file struct{ Processes []member }
	expect.NoError(l.t, json.Unmarshal(text, &file))
	return file.Processes
}

func (l *local) supervisor() int {
	l.t.Helper()
	text, err := os.ReadFile(filepath.Join(l.dir, "cluster.json"))
	expect.NoError(l.t, err)
	var file struct{ Supervisor struct{ Pid int } }
	if err := json.Unmarshal(text, &file); err != nil || file.Supervisor.Pid == 0 {
		l.t.Fatalf("no supervisor in %s: %v", text, err)
	}
	return file.Supervisor.Pid
}

// gone checks that none of the processes runs and nothing is mounted.
func (l *local) gone(processes []member) {
	l.t.Helper()
	for _, p := range processes {
		// One that ended may wait for its new parent, but has no memory any more.
		if maps, err := os.ReadFile(fmt.Sprintf("/proc/%d/maps", p.Pid)); err == nil && len(maps) > 0 {
			l.t.Errorf("%s %d, pid %d, still runs", p.Role, p.Index, p.Pid)
		}
	}
	table, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil || strings.Contains(string(table), l.mount) {
		l.t.Errorf("%s is still mounted (%v)", l.mount, err)
	}
}

// status is what `distrifs status --json` prints, as far as scripts rely on it.
type status struct {
	Nodes []struct {
		Address string
		Alive   bool
	}
	Files  int
	Chunks struct {
		Total           int
		UnderReplicated *int `json:"under_replicated"`
	}
	ChunkSize int `json:"chunk_size"`
}

func (l *local) status() status {
	l.t.Helper()
	var s status
	if out := l.must("status", "--json"); json.Unmarshal([]byte(out), &s) != nil || s.Chunks.UnderReplicated == nil {
		l.t.Fatalf("status --json printed %s", out)
	}
	return s
}

func (l *local) portFlag() string { return "--port=" + strconv.Itoa(l.port) }

func TestUpKillDownUp(t *testing.T) {
	l := newLocal(t)
	l.up(l.portFlag(), "--chunk-size", "1MiB")
	first := l.members()
	if len(first) != 5 {
		t.Fatalf("cluster.json lists %v", first)
	}
	if s := l.status(); len(s.Nodes) != 3 || s.ChunkSize != 1<<20 {
		t.Fatalf("status: %+v", s)
	}
	l.Shell(l.mount, "mkdir d; head -c 5000000 /dev/urandom >d/random; sha256sum d/random >sum; echo hello >d/file; ln -s file d/link")
	check := func(when string) {
		t.Helper()
		t.Log(when)
		l.Shell(l.mount, `sha256sum -c sum; test "$(cat d/link)" = hello`)
	}
	l.refused([]string{"already up", "pid", "down --dir"}, "up", "--detach", "--dir", l.dir, l.portFlag())

	for i := range first {
		before := l.members()
		expect.NoError(t, syscall.Kill(before[i].Pid, syscall.SIGKILL))
		what := fmt.Sprintf("%s %d is back after kill -9", before[i].Role, before[i].Index)
		cluster.Until(t, cluster.StartLimit, what, func() error {
			now := l.members()
			if len(now) != len(before) || now[i].Pid == before[i].Pid {
				return fmt.Errorf("cluster.json lists %v", now)
			}
			if out, err := l.Command("/", "stat", "-f", "-c", "%T", l.mount).Wait(cluster.StopLimit); err != nil || !strings.Contains(out, "fuse") {
				return fmt.Errorf("the mount: %v, %s", err, out)
			}
			return nil
		})
		check(what)
	}

	last := l.members()
	l.must("down", "--dir", l.dir)
	l.gone(last)
	if left := l.members(); len(left) != 0 {
		t.Errorf("cluster.json still lists %v", left)
	}
	if out := l.must("down", "--dir", l.dir); !strings.Contains(out, "already stopped") {
		t.Errorf("down again says %q", out)
	}

	l.refused([]string{"--chunk-size", "has 1MiB", "--dir"}, "up", "--detach", "--dir", l.dir, "--chunk-size", "64MiB")
	l.up() // the same port, chunk size and chunkservers
	if s := l.status(); len(s.Nodes) != 3 || s.ChunkSize != 1<<20 {
		t.Errorf("status behind the second up: %+v", s)
	}
	check("after down and up")

	// A supervisor that is killed leaves the cluster serving; up takes it over.
	orphans := l.members()
	expect.NoError(t, syscall.Kill(l.supervisor(), syscall.SIGKILL))
	check("without a supervisor")
	l.up()
	for i, p := range l.members() {
		if p.Pid == orphans[i].Pid {
			t.Errorf("%s %d is still the one of the killed supervisor", p.Role, p.Index)
		}
	}
	check("after a killed supervisor and up")

	orphans = l.members()
	expect.NoError(t, syscall.Kill(l.supervisor(), syscall.SIGKILL))
	l.must("down", "--dir", l.dir, "--purge")
	l.gone(orphans)
	if _, err := os.Stat(l.dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("purge left the folder: %v", err)
	}
}

func TestSideBySide(t *testing.T) {
	one, two := newLocal(t), newLocal(t)
	two.config = one.config
	one.up(one.portFlag(), "--chunkservers", "2", "--replicas", "2")
	two.up(two.portFlag(), "--chunkservers", "1")
	one.Shell(one.mount, "echo one >who")
	two.Shell(two.mount, "echo two >who")
	if out := one.must("cat", ":/who", fmt.Sprintf("localhost:%d:/who", two.port)); out != "one\ntwo\n" {
		t.Errorf("cat of both: %q", out)
	}
	processes := one.members()
	other := fmt.Sprint("--master=localhost:", two.port)
	one.refused([]string{"is not the one in " + one.dir}, other, "down", "--purge", "--dir", one.dir)
	if out, err := two.asUser("DISTRIFS_DIR="+one.dir, cluster.Binary(t, "distrifs"), "down", "--purge").Wait(cluster.JobLimit); err == nil {
		t.Fatalf("down with settings that name two clusters: %s", out)
	}
	one.Shell(one.mount, `test "$(cat who)" = one`)
	two.must("down", "--dir", one.dir)
	one.gone(processes)
	two.Shell(two.mount, `test "$(cat who)" = two`)
}

func TestStartThatCannotWork(t *testing.T) {
	l := newLocal(t)
	l.refused([]string{"mountpoint", "not found", "mkdir -p"}, "up", "--detach", "--dir", l.dir, l.portFlag(), "--mount", l.Dir+"/nowhere")
	taken, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", l.port+2))
	expect.NoError(t, err)
	l.refused([]string{"address already in use", "--port"}, "up", "--detach", "--dir", l.dir, l.portFlag())
	taken.Close()
	if _, err := os.Stat(l.dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the refused start left its folder: %v", err)
	}
	l.refused([]string{"--chunk-size", "power of two"}, "up", "--detach", "--dir", l.dir, l.portFlag(), "--chunk-size", "3MiB")
	l.refused([]string{"no cluster found"}, "down", "--dir", l.Dir+"/nowhere")

	l.up(l.portFlag())
	processes := l.members()
	l.must("down", "--dir", l.dir)
	master := filepath.Join(l.dir, "master")
	expect.NoError(t, os.RemoveAll(master))
	expect.NoError(t, os.WriteFile(master, []byte("not a folder"), 0o600))
	l.refused([]string{"master failed to start", master}, "up", "--detach", "--dir", l.dir)
	if left := l.members(); len(left) != 0 {
		t.Errorf("cluster.json lists %v", left)
	}
	l.gone(processes)
}

func TestInFrontUntilCtrlC(t *testing.T) {
	l := newLocal(t)
	front := l.Command(l.Dir, cluster.Binary(t, "distrifs"), "up", "--dir", l.dir, "--mount", l.mount, l.portFlag(), "--no-restart")
	expect.While(t, front, cluster.StartLimit, "it says that it is up", func() error {
		if !strings.Contains(front.Output(), "DistriFS is up") {
			return errors.New(front.Output())
		}
		return nil
	})
	l.Shell(l.mount, "echo hello >file")
	processes := l.members()
	expect.NoError(t, syscall.Kill(processes[2].Pid, syscall.SIGKILL))
	cluster.Until(t, cluster.StopLimit, "the dead one is off the list", func() error {
		if n := len(l.members()); n != 4 {
			return fmt.Errorf("%d processes", n)
		}
		return nil
	})
	expect.NoError(t, syscall.Kill(l.supervisor(), syscall.SIGINT))
	if out, err := front.Wait(cluster.JobLimit); err != nil {
		t.Fatalf("Ctrl-C: %v\n%s", err, out)
	}
	l.gone(processes)
}

func TestDefaultDirectory(t *testing.T) {
	cluster.NeedsRoot(t, "to hide the machine's directories")
	for user, want := range map[string]string{"0": "/var/lib/distrifs/local", "1001": "/var/lib/home/.local/share/distrifs/local"} {
		l := newLocal(t)
		const prepare = `mount -t tmpfs -o mode=755 none /var/lib; install -D -t /var/lib/bin "$0"/distrifs*; cd /; mount -t tmpfs none /tmp
			install -d -o $1 /var/lib/home
			exec setpriv --reuid $1 --regid $1 --clear-groups env -i HOME=/var/lib/home PATH=/var/lib/bin:/usr/bin:/bin \
				DISTRIFS_MASTER=$DISTRIFS_MASTER DISTRIFS_PORT=${DISTRIFS_MASTER#*:} DISTRIFS_CHUNKSERVERS=1 bash -euxc "$2" "$3"`
		const use = `trap 'distrifs down' EXIT
			distrifs up --detach --dir /tmp/distrifs; echo kept | distrifs cp - :/file
			advice=$(! distrifs up --detach 2>&1)
			test ! -e "$0"
			advice=${advice#*move it with: }; eval "${advice%; or leave*}"
			distrifs up --detach | grep "data in $0$"
			test "$(distrifs cat :/file)" = kept
			distrifs fsck`
		bin := filepath.Dir(cluster.Binary(t, "distrifs"))
		l.asUser("unshare", "--mount", "bash", "-ec", prepare, bin, user, use, want).Must()
	}
}

func TestDownReportsUnsavedData(t *testing.T) {
	t.Parallel()
	l := newLocal(t)
	l.asUser("DISTRIFS_IO_TIMEOUT=1s", cluster.Binary(t, "distrifs"), "up", "--detach", "--dir", l.dir, "--mount", l.mount,
		l.portFlag(), "--chunkservers", "1", "--no-restart").Must()
	l.Shell(l.mount, fmt.Sprintf("head -c 1M /dev/urandom >file; kill -KILL %d", l.members()[1].Pid))
	l.refused([]string{"not cleanly", "could not be flushed"}, "down", "--dir", l.dir)
	l.must("down", "--dir", l.dir)
}

func TestTwoClustersOnOneHost(t *testing.T) {
	cluster.NeedsRoot(t, "for a loopback on which the default port is free")
	const script = `PATH=$0:$PATH; unset DISTRIFS_MASTER; top=$PWD; ip link set lo up
		trap 'cd /; distrifs down --dir $top/a; distrifs down --dir $top/b' EXIT
		distrifs up --detach --chunkservers 1 --dir a
		distrifs up --detach --chunkservers 1 --dir b --port 9520 --mount mount
		distrifs mkdir :/data mount/data mount/other
		cd mount
		test "$(distrifs ls :/)" = "$(ls)"
		said=$(! distrifs rm -r :/data 2>&1); grep '127.0.0.1:9520.*127.0.0.1:9420.*--master' <<<$said
		said=$(! DISTRIFS_DIR=$top/a distrifs down --purge 2>&1); grep 'is not the one' <<<$said
		test -d data; distrifs stat 127.0.0.1:9420:/data
		distrifs down --dir $top/a
		distrifs rm -r :/data; test ! -e data`
	newLocal(t).asUser("unshare", "--net", "--mount", "bash", "-exc", script, filepath.Dir(cluster.Binary(t, "distrifs"))).Must()
}
