package tool

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

// sampleTree is what each comparison starts from.
const sampleTree = `umask 022; mkdir -p a/sub b pub; chmod 777 pub
echo one >a/f; echo two >b/f; echo three >f; echo four >suid; chown 12345 suid; chmod 6755 suid
ln f hard; ln -s f link; ln -s a/sub deep; ln -s nowhere dangling; ln -s ../pub b/sub
`

// showTree prints names, types, modes, owners and contents.
const showTree = `find . -mindepth 1 -printf '%p %y %m %U %l\n' | sort; grep -r . . | sort`

// asUser marks a command that an unprivileged user runs.
const asUser = "setpriv --reuid 1000 --regid 1000 --clear-groups "

// withTool returns a script's first lines, after which all users can run distrifs on the cluster.
func withTool(t *testing.T, c *cluster.Cluster) string {
	return fmt.Sprintf("export DISTRIFS_MASTER=%s; exec 9<%q; distrifs=/proc/self/fd/9\n", c.Master.Address, cluster.Binary(t, "distrifs"))
}

// In the commands, @ starts a remote path; other paths go through a mount of the same cluster.
func TestCommandsMatchCoreutils(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Memory: true})
	m := c.Mount()
	for i, command := range []string{
		"rm -r @a/sub/..", "rm -r @a/. @a/sub/../ @a/./", "rm @f/ @link/ @nowhere/../f", "rm @deep/../f", "rm -r @deep @b/",
		"mv @link @f", "mv @f @hard", "mv @a/f @b/f @pub", "mv @a/. @c", "mv @a/sub/.. @c", "mv @deep/ @c", "mv @a @deep",
		"mv @f @suid/", "mv @a @c/", "mv @f @deep/..", "mv @f @link",
		"mkdir -p @dangling", "mkdir -p @x/../y/.", "mkdir @deep/../x/",
		"cp f @f", "cp @f f", "cp hard @link", "cp @hard link", "cp -r link @f", "cp -r @link link", "cp -r a @.",
		"cp @f @dangling", "cp @f dangling", "cp @a/f @b/f @pub", "cp -r @a/. @pub", "cp -r @a/sub @b", "cp -r @b/. @deep",
		"cp @f deep/..", "cp -r @f @new/", "cp -r @a @new/", "cp /proc/version @new", "cp @f /dev/null",
		"cp @suid @new", "cp suid @new", "cp @suid new", "cp -p @suid @new", "cp -p @suid @link", "cp -p @suid link",
		asUser + "cp -p @suid @pub", asUser + "cp -p @suid pub",
	} {
		run := func(dir, command string) string {
			return c.Shell(dir, fmt.Sprintf("%smkdir -m 755 %d; cd %[2]d; %s%s 2>/dev/null || echo refused; %s",
				withTool(t, c), i, sampleTree, command, showTree))
		}
		bare := strings.TrimPrefix(command, asUser)
		ours := strings.TrimSuffix(command, bare) + "$distrifs " + strings.ReplaceAll(bare, "@", fmt.Sprintf(":/%d/", i))
		if got, want := run(m.Path, ours), run(t.TempDir(), strings.ReplaceAll(command, "@", "")); got != want {
			t.Errorf("%s leaves\n%s\nbut with coreutils\n%s", command, got, want)
		}
	}
}

func TestCopyComparesByClusterAndInode(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true})
	other := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true})
	for _, c := range []*cluster.Cluster{c, other} { // with the same inode numbers
		c.Shell(t.TempDir(), withTool(t, c)+`mkdir -p top/sub; echo $DISTRIFS_MASTER >top/sub/f; $distrifs cp -r top :/`)
	}
	sub := c.NewMount()
	sub.Args[len(sub.Args)-2] += ":/top/sub"
	sub.Launch()
	sub.WaitReady()
	c.Shell(t.TempDir(), withTool(t, c)+fmt.Sprintf("sub=%q other=%s", sub.Path, other.Master.Address)+`
		alias=localhost:${DISTRIFS_MASTER##*:}
		refused() { ! $distrifs "${@:2}" 2>err && grep "$1" err; }
		touch bound; mount --bind $sub/f bound; trap 'umount -i -l bound' EXIT
		for name in $sub/f bound $alias:/top/sub/f; do
			refused 'same file' cp $name :/top/sub/f
			refused 'same file' cp :/top/sub/f $name
		done
		refused 'into itself' cp -r $sub :/top/sub/copy
		refused 'into itself' cp -r :/top $alias:/top/sub
		test "$(ls $sub)" = f
		refused 'into itself' cp -r :/top $sub
		$distrifs cp $sub/f $other:/top/sub/f
		$distrifs cp $other:/top/sub/f :/top/sub/f
		refused 'different clusters' mv :/top/sub/f $other:/g
		$distrifs mv :/top/sub/f $alias:/g
		test "$($distrifs cat :/g)" = $DISTRIFS_MASTER`)
}

// Leases outlast the test, so one that a command kept would block the next for good.
func TestEndedCommandStallsNobody(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true, MasterArgs: []string{"--lease-time=10m", "--session-timeout=30m"}})
	c.Shell(t.TempDir(), withTool(t, c)+`
		head -c 3000000 /dev/urandom >f; $distrifs cp f :/f
		$distrifs cat :/f 2>err | head -c 1 >/dev/null || status=$?
		test $status = 141; test ! -s err
		$distrifs mkdir :/PIPE
		for signal in KILL HUP STOP TERM; do
			mkfifo $signal; env --default-signal $distrifs cat :/f >$signal & exec 3<$signal
			head -c 1 <&3 >/dev/null; kill -$signal $!
			$distrifs mkdir :/$signal; $distrifs cp f :/f
			[ $signal != STOP ] || kill -KILL $!
			if wait $!; then exit 1; fi
		done`)
}

func TestHangupReopensLogs(t *testing.T) {
	t.Parallel()
	l := newLocal(t)
	l.up("--port", fmt.Sprint(l.port), "--chunkservers", "1", "--no-restart")
	logs, err := filepath.Glob(filepath.Join(l.dir, "log", "*.log"))
	if err != nil || len(logs) != 4 {
		t.Fatal(logs, err)
	}
	rotateLogs(t, l.supervisor(), logs...)
	l.Shell(l.mount, "echo text >file; sync file")
}

func TestHangupReopensLogFileOfMount(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true})
	log := filepath.Join(t.TempDir(), "log")
	m := c.Mount("--log-file", log)
	rotateLogs(t, m.Pid(), log)
	c.Shell(m.Path, "echo text >file; sync file")
}

// rotateLogs does what logrotate does, and waits until each new log is written to.
func rotateLogs(t *testing.T, pid int, logs ...string) {
	t.Helper()
	for _, log := range logs {
		if err := os.Rename(log, log+".1"); err != nil {
			t.Fatal(err)
		}
	}
	if err := syscall.Kill(pid, syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	for _, log := range logs {
		cluster.Until(t, cluster.StopLimit, log+" is reopened", func() error {
			if text, err := os.ReadFile(log); !strings.Contains(string(text), "SIGHUP") {
				return fmt.Errorf("it holds %q, error %v", text, err)
			}
			return nil
		})
	}
}
