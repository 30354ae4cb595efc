package volumes

import (
	"errors"
	"io/fs"
	"testing"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto/pb"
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
	m := c.Mount("-o", "suid,dev")
	const modes = `modes() (cd $1; stat -c '%n %a' suid sgid; getfattr -e hex -n security.capability cap)
`
	want := c.Shell(m.Path, users+modes+`mkdir v; cd v; for f in suid sgid cap plain; do cp /usr/bin/id $f; done; mknod -m 666 zero c 1 5
		chmod 4755 suid; chmod 2755 sgid; setfattr -n security.capability -v 0x0100000280000000000000000000000000000000 cap
		test $(user './suid -u') = 0; user 'head -c1 zero' >/dev/null; modes .`)
	c.Tool("snapshot", "create", ":/v", "s").Must()
	c.Shell(m.Path+"/v", "rm suid cap zero; chmod 755 sgid")
	single := c.NewMount("-o", "suid,dev")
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

func TestSnapshotsNeedPresentPermissions(t *testing.T) { checkPresentPermissions(t) }

func TestPresentPermissionsNeedNoLeases(t *testing.T) { checkPresentPermissions(t, "-o", "no-leases") }

func checkPresentPermissions(t *testing.T, mountArgs ...string) {
	cluster.NeedsRoot(t, "to act as another user")
	cluster.NeedsProgram(t, "setfacl")
	cluster.NeedsProgram(t, "setfattr")
	c := newScene(t, cluster.Options{Chunkservers: 1})
	m, other := c.Mount(mountArgs...), c.Mount()
	c.Shell(m.Path, users+`umask 022; mkdir v; cd v; mkdir dir unlisted movedir public; mkdir -m 700 private
		for f in mode owner group acl local moved linked renamed trashed eased {dir,unlisted,movedir}/f dir/gone; do echo secret >$f; done
		setfattr -n user.key -v secret mode; chown 2001 owner; chgrp 2001 group; chmod 600 owner eased; chmod 640 group
		distrifs() { `+cluster.Binary(t, "distrifs")+` "$@"; }; distrifs trash set . --keep 1h; distrifs snapshot create . s
		here=$PWD; there=`+other.Path+`/v; cd .snapshots/s; before=$(describe .)
		withdrawn() { # root fills the caches, and the user too
			user "$1"; eval "$1"; (cd $2; eval "$3"); denied "$1"; eval "$1"; denied "$1"
		}
		withdrawn 'cat mode' $there 'chmod 600 mode'; denied 'getfattr -n user.key mode'
		withdrawn 'cat owner' $there 'chown 2002 owner'
		withdrawn 'cat group' $there 'chgrp 2002 group'
		withdrawn 'cat acl' $there 'setfacl -m u:2001:- acl'
		withdrawn 'cat local' $here 'echo more >>local; chmod 600 local'
		withdrawn 'cat moved' $there 'mv moved private/'
		withdrawn 'cat movedir/f' $there 'mv movedir private/'
		withdrawn 'cat linked' $there 'mkdir new; ln linked new/f; rm linked; chmod 700 new'
		withdrawn 'ls unlisted' $there 'chmod 711 unlisted'; user 'cat unlisted/f'
		withdrawn 'stat dir/f' $there 'rm dir/gone; chmod 700 dir'
		for use in 'ls dir' 'cat dir/f' 'cat dir/gone' 'stat dir/absent'; do eval "$use" || true; denied "$use"; done
		(cd $there; mv renamed public/f; chmod 600 trashed; rm trashed; chmod 644 eased)
		user 'cat renamed trashed'; denied 'cat eased'
		test "$(describe .)" = "$before"
		withdrawn 'cat trashed' $there "distrifs trash restore trashed"

		# Only a capability over all files counts, not one in a user namespace.
		setpriv --reuid 2001 --regid 2001 --clear-groups --{inh,ambient}-caps=+dac_read_search cat mode dir/f moved
		if user 'unshare -Ur true'; then denied 'unshare -Ur cat mode'; fi
		chmod 644 $there/mode; user 'cat mode'; chmod 600 $there/mode; sync $there/mode`)

	c.Master.Kill()
	c.Master.Launch()
	user := c.ClientWith(func(o *client.Options) { o.Cred = client.Cred{UID: 2001, GID: 2001} }).OS(t.Context())
	for name, want := range map[string]error{"mode": fs.ErrPermission, "moved": fs.ErrPermission, "dir/f": fs.ErrPermission, "renamed": nil} {
		if _, err := user.ReadFile("/v/.snapshots/s/" + name); !errors.Is(err, want) {
			t.Errorf("the SDK reads %s: %v, want %v", name, err, want)
		}
	}
	expect := func(want error) {
		t.Helper()
		_, errRead := user.ReadFile("/v/.snapshots/s/renamed")
		if _, errList := user.ReadDir("/v/.snapshots/s/public"); !errors.Is(errRead, want) || !errors.Is(errList, want) {
			t.Errorf("the SDK gets %v and %v, want %v", errRead, errList, want)
		}
	}
	expect(nil)
	c.Shell(other.Path, "chmod 600 v/public/f; chmod 711 v/public")
	expect(fs.ErrPermission)
}

func TestPresentPermissionsHoldWhenRootIsSquashed(t *testing.T) {
	cluster.NeedsRoot(t, "to act as another user")
	c := newScene(t, cluster.Options{Secure: true, Chunkservers: 1})
	whole := c.Mount()
	c.Shell(whole.Path, "umask 022; mkdir -p v/{own,other}; echo secret | tee v/{own,other}/f; chown -R 2001 v/own; chown -R 2002 v/other")
	c.Tool("snapshot", "create", ":/v", "s").Must()
	squashed := c.NewMount("--credentials", c.Join("squashed", auth.RoleClient, &pb.Export{Path: "/v", RootSquash: true}))
	squashed.Launch()
	squashed.WaitReady()
	c.Shell(squashed.Path+"/.snapshots/s", users+`user 'grep -r secret'; grep -r secret; chmod -R go= `+whole.Path+`/v/{own,other}
		test "$(user 'grep -r secret own')" = own/f:secret; denied 'cat other/f'; denied 'ls other'
		fails 'Permission denied' 'cat own/f'; fails 'Permission denied' 'ls own'`)
}
