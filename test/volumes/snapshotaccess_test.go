package volumes

import (
	"errors"
	"io/fs"
	"testing"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/test/cluster"
)

// users is for scripts.
const users = snapshotFunctions + `user() { setpriv --reuid 2001 --regid 2001 --clear-groups bash -c "$1"; }; export -f user
	denied() { fails 'Permission denied' "user '$1'"; }
`

func TestSnapshotRunsNoPrivilegedProgram(t *testing.T) {
	cluster.NeedsRoot(t, "to make set-ID programs")
	cluster.NeedsProgram(t, "setfattr")
	c := newScene(t, cluster.Options{Chunkservers: 1})
	m := c.Mount()
	const modes = `modes() (cd $1; stat -c '%n %a' suid sgid; getfattr -e hex -n security.capability cap)
`
	want := c.Shell(m.Path, users+modes+`mkdir v; cd v; for f in suid sgid cap plain; do cp /usr/bin/id $f; done; mknod -m 666 zero c 1 5
		chmod 4755 suid; chmod 2755 sgid; setfattr -n security.capability -v 0x0100000280000000000000000000000000000000 cap
		test $(user './suid -u') = 0; user 'head -c1 zero' >/dev/null; modes .`)
	c.Tool("snapshot", "create", ":/v", "s").Must()
	c.Shell(m.Path+"/v", "rm suid cap zero; chmod 755 sgid")
	single := c.NewMount()
	single.Args[len(single.Args)-2] += ":/v/.snapshots/s"
	single.Launch()
	single.WaitReady()
	for _, dir := range []string{m.Path + "/v/.snapshots/s", single.Path} {
		c.Shell(dir, users+`ls -l >/dev/null; cat suid sgid cap >/dev/null; exec 3<suid # whatever is cached or open
			for f in suid sgid cap; do denied ./$f; user "cmp $f plain"; done
			denied /proc/self/fd/3; denied 'head -c1 zero'; test $(user './plain -u') = 2001`)
	}

	c.Tool("snapshot", "clone", ":/v", "s", ":/clone").Must()
	c.Tool("snapshot", "restore", ":/v", "s").Must()
	if cluster.WithoutLeases() {
		c.Shell(m.Path, ": <v/sgid") // close-to-open: the mount may show its own chmod until an open
	}
	c.Shell(m.Path, "cp -a v/.snapshots/s copy; test $(stat -c %a v/zero) = 666 -a $(stat -c %a clone/zero) = 666")
	for _, dir := range []string{"v", "clone", "copy"} {
		if got := c.Shell(m.Path, modes+"modes "+dir); got != want {
			t.Errorf("%s has\n%s\nwant\n%s", dir, got, want)
		}
	}
}

func TestClosedSnapshotsAdmitOnlyRoot(t *testing.T) { checkClosedSnapshots(t) }

func TestClosedSnapshotsNeedNoLeases(t *testing.T) { checkClosedSnapshots(t, "-o", "no-leases") }

func checkClosedSnapshots(t *testing.T, mountArgs ...string) {
	cluster.NeedsRoot(t, "to act as another user")
	c := newScene(t, cluster.Options{Chunkservers: 1})
	m := c.Mount(mountArgs...)
	tool := "distrifs() { " + cluster.Binary(t, "distrifs") + ` snapshot "$@"; }; `
	c.Shell(m.Path, tool+users+`mkdir -p o/v/d; echo secret >o/v/d/f; cp /bin/true o/v/d; echo public >o/f; chmod -R a+rX o
		distrifs create o/v own; distrifs create o outer; top=$PWD
		everywhere() { for dir in o/v/.snapshots/own/d o/.snapshots/outer/v/d; do
			cd $top/$dir; cat f >/dev/null; ls -l >/dev/null; exec 3<f # root fills the caches
			for use in 'cat f' ls 'stat f' ./true 'cat /proc/self/fd/3' "cat $PWD/f"; do $1 "$use"; done
		done; cd $top; }
		everywhere user
		cd o/v/.snapshots/own/d; user 'cat f'; distrifs access $top/o/v --users=none; denied 'cat f'; cd $top
		everywhere denied; denied 'ls o/v/.snapshots'; user 'cat o/v/d/f o/.snapshots/outer/f'
		distrifs list o/v | grep 'closed to users'
		test $(stat -c %a o/v/.snapshots/own/d/f) = 644
		rm -r o/v/d; distrifs restore o/v own; distrifs clone o/v own $top/clone; cmp o/v/d/f clone/d/f
		fails 'expected none or read' "`+cluster.Binary(t, "distrifs")+` snapshot access o/v --users=nobody"`)

	c.Master.Kill()
	c.Master.Launch()
	user := c.ClientWith(func(o *client.Options) { o.Cred = client.Cred{UID: 2001, GID: 2001} }).OS(t.Context())
	const name = "/o/.snapshots/outer/v/d/f"
	if _, err := user.ReadFile(name); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("after a restart, the SDK gets %v", err)
	}
	c.Tool("snapshot", "access", ":/o/v", "--users=read").Must()
	if data, err := user.ReadFile(name); string(data) != "secret\n" {
		t.Errorf("opened again: %q, %v", data, err)
	}
}
