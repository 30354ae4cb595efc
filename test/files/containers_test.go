package files

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func init() {
	cluster.Register("privileged calls", privilegedCalls)
	cluster.Register("calls under signals", callsUnderSignals)
	cluster.Register("many groups", manyGroups)
	cluster.Register("former owner", formerOwner)
}

// containedMount runs in a pid namespace of its own, from where it cannot inspect its callers.
func containedMount(t *testing.T, c *cluster.Cluster) string {
	m := c.NewMount()
	job := c.Command("/", "unshare", append([]string{"--pid", "--kill-child", cluster.Binary(t, "distrifs-mount")}, m.Args...)...)
	t.Cleanup(func() {
		c.Shell("/", "umount -i -l "+m.Path)
		job.Kill()
	})
	cluster.Until(t, cluster.StartLimit, "the contained mount is up", func() error {
		_, err := c.Command("/", "mountpoint", m.Path).Wait(cluster.StopLimit)
		return err
	})
	return m.Path
}

// identity is a user with the group of the same number.
type identity struct {
	uid          int
	groups       []int
	capabilities uint32
}

// run calls fn on a thread of its own that has the identity.
func (id identity) run(fn func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
		sets := [2]unix.CapUserData{{Effective: id.capabilities, Permitted: id.capabilities}}
		if err := errors.Join(unix.Setgroups(id.groups), unix.Setfsgid(id.uid), unix.Setfsuid(id.uid),
			unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &sets[0])); err != nil {
			panic(err)
		}
		done <- fn()
	}()
	return <-done
}

// privilegedFiles belong to user 1000 and group 2000.
const privilegedFiles = `mkdir private sticky shared acl
	for f in private/f sticky/f sticky/g chmod chown chgrp secret suid-{cut,write,chown} caps-{write,cut,open}; do echo text >$f; done
	chown -R 1000:2000 .; chmod 777 . caps-*; chmod 770 private; chmod 1777 sticky; chmod 2777 shared acl
	chmod 660 secret; chmod 6777 suid-*; chmod 6755 suid-chown
	for f in caps-*; do setcap cap_net_bind_service=ep $f; done`

var identities = []identity{
	{uid: 1001}, {uid: 1000}, {uid: 0},
	{uid: 1001, groups: []int{2000}}, {uid: 1000, groups: []int{2000, 2001}},
	{uid: 1001, capabilities: 1 << unix.CAP_DAC_READ_SEARCH},
	{uid: 1001, capabilities: 1<<unix.CAP_DAC_OVERRIDE | 1<<unix.CAP_MKNOD},
	{uid: 1001, capabilities: 1<<unix.CAP_CHOWN | 1<<unix.CAP_SYS_ADMIN},
	{uid: 1001, capabilities: 1 << unix.CAP_FOWNER},
	{uid: 1000, capabilities: 1 << unix.CAP_FSETID},
}

// privilegedCalls prints what each identity achieves in its copy of privilegedFiles.
func privilegedCalls(args []string) error {
	open := func(flags int) func(string) error {
		return func(name string) error {
			fd, err := unix.Open(name, flags, 0o2755)
			if err != nil {
				return err
			}
			if flags == unix.O_WRONLY {
				_, err = unix.Write(fd, []byte("x"))
			}
			return errors.Join(err, unix.Close(fd))
		}
	}
	set := func(xattr, value string) func(string) error {
		return func(name string) error { return unix.Setxattr(name, xattr, []byte(value), 0) }
	}
	cut := func(name string) error { return unix.Truncate(name, 1) }
	const acl = "\x02\x00\x00\x00\x01\x00\x07\x00\xff\xff\xff\xff\x04\x00\x05\x00\xff\xff\xff\xff\x20\x00\x00\x00\xff\xff\xff\xff"
	calls := []struct {
		name string
		call func(string) error
	}{
		{"private/f", open(unix.O_RDONLY)}, {"private/new", open(unix.O_CREAT)}, {"shared/new", open(unix.O_CREAT)},
		{"private", open(unix.O_TMPFILE | unix.O_RDWR)},
		{"private/dir", func(n string) error { return unix.Mkdir(n, 0o755) }},
		{"private/link", func(n string) error { return unix.Symlink("f", n) }},
		{"device", func(n string) error { return unix.Mknod(n, unix.S_IFCHR|0o600, 0x103) }},
		{"private/f", unix.Unlink}, {"sticky/f", unix.Unlink},
		{"sticky/g", func(n string) error { return unix.Rename(n, "sticky/h") }},
		{"chmod", func(n string) error { return unix.Chmod(n, 0o2755) }},
		{"chmod", func(n string) error { return unix.Utimes(n, make([]unix.Timeval, 2)) }},
		{"chown", func(n string) error { return unix.Chown(n, 7, 7) }},
		{"chgrp", func(n string) error { return unix.Chown(n, -1, 2001) }},
		{"secret", open(unix.O_WRONLY)}, {"secret", set("user.x", "1")}, {"secret", set("trusted.x", "1")},
		{"acl", set("system.posix_acl_access", acl)},
		{"suid-cut", cut}, {"suid-write", open(unix.O_WRONLY)},
		{"caps-cut", cut}, {"caps-write", open(unix.O_WRONLY)}, {"caps-open", open(unix.O_RDWR | unix.O_TRUNC)},
		{"suid-chown", func(n string) error { return unix.Chown(n, -1, -1) }},
	}
	for i, id := range identities {
		if err := os.Chdir(fmt.Sprintf("%s/%d", args[0], i)); err != nil {
			return err
		}
		for k, c := range calls {
			if c.name == "suid-chown" && (id.uid == 0 || id.capabilities == 1<<unix.CAP_FOWNER) {
				continue // the kernel gives no verdict, and a contained mount sees no capabilities
			}
			result := id.run(func() error { return c.call(c.name) })
			var st unix.Stat_t
			missing := unix.Lstat(c.name, &st)
			_, noCapability := unix.Lgetxattr(c.name, proto.CapabilityXattr, nil)
			fmt.Printf("%+v, call %d on %s: %v; then %v %o %d:%d, %v\n", id, k, c.name, result, missing, st.Mode, st.Uid, st.Gid, noCapability)
		}
	}
	return nil
}

// containerRoot works as root of a user namespace, on files of ids that it maps and of others.
const containerRoot = `
	coproc unshare --user sh -c 'echo; read line'; read -u ${COPROC[0]}; box=$COPROC_PID; trap 'kill $box' EXIT
	for map in uid gid; do echo '0 100000 65536' >/proc/$box/${map}_map; done
	for owner in 101000 1000; do
		mkdir -m 700 $owner; touch $owner.f; chown $owner:$owner $owner $owner.f
		for call in "touch $owner/new" "chown 9:9 $owner.f" "chmod 2755 $owner.f" "setfacl -m u:5:r $owner.f" \
			"touch -d 2001-01-01 $owner.f" "setcap cap_chown=ep $owner.f" "cp -a $owner.f $owner/copy"; do
			can nsenter -U -t $box $call | sed "s/-t $box//"
		done
	done
	find . -printf '%p %m %U:%G\n' | sort`

func TestContainersAndCapabilities(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true})
	other := c.Mount().Path
	results := func(dir string) string {
		c.Shell(dir, fmt.Sprintf("for i in $(seq 0 %d); do (mkdir $i; cd $i; %s); done", len(identities)-1, privilegedFiles))
		return c.Job("privileged calls", dir).Must() + c.Shell(dir, as+containerRoot)
	}
	want := results(t.TempDir())
	for name, mount := range map[string]string{"/plain": c.Mount().Path, "/contained": containedMount(t, c)} {
		c.Shell(mount, "mkdir -m 755 ."+name)
		if got := results(mount + name); got != want {
			t.Errorf("the %s mount differs from a local filesystem:\n%s", name[1:], diff(t, want, got))
		}
		c.Job("former owner", mount+name, other+name).Must()
		c.Job("calls under signals", mount+name).Must()
		c.Job("many groups", mount+name, other+name).Must()
	}
}

// formerOwner checks that a user gains nothing from the owner that the kernel has cached, after
// another mount has given the file to root.
func formerOwner(args []string) error {
	for _, id := range []identity{{uid: 1000}, {uid: 1000, capabilities: 1 << unix.CAP_DAC_OVERRIDE}} {
		f, err := os.Create(args[0] + "/given")
		if err != nil {
			return err
		}
		defer f.Close()
		if err := errors.Join(f.Chown(1000, 1000), os.Chown(args[1]+"/given", 0, 0)); err != nil {
			return err
		}
		if id.run(func() error { return unix.Fchmod(int(f.Fd()), 0o4777) }) == nil {
			return fmt.Errorf("%+v made a file of root set-user-ID", id)
		}
	}
	return nil
}

// callsUnderSignals uses package unix, which does not hide EINTR.
func callsUnderSignals(args []string) error {
	runtime.LockOSThread()
	thread := unix.Gettid()
	go func() {
		for unix.Tgkill(os.Getpid(), thread, unix.SIGURG) == nil {
			time.Sleep(100 * time.Microsecond)
		}
	}()
	for i := range 100 {
		fd, err := unix.Open(fmt.Sprintf("%s/signalled-%d", args[0], i), unix.O_CREAT|unix.O_WRONLY, 0o644)
		if err != nil {
			return err
		}
		_, err = unix.Write(fd, make([]byte, 20000))
		if err := errors.Join(err, unix.Fsync(fd), unix.Close(fd)); err != nil {
			return err
		}
	}
	return nil
}

// lastGroup is the last of the most groups that a process can have.
const lastGroup = 5000 + proto.MaxGroups - 1

func allGroups[T int | uint32]() (groups []T) {
	for g := T(5000); g <= lastGroup; g++ {
		groups = append(groups, g)
	}
	return groups
}

// manyGroups works in a directory that only the caller's last group may write to.
func manyGroups(args []string) error {
	const count = 30
	dir := args[0] + "/groups"
	if err := errors.Join(os.Mkdir(dir, 0), os.Chown(dir, 0, lastGroup), os.Chmod(dir, 0o770), os.Chdir(dir)); err != nil {
		return err
	}
	err := identity{uid: 1000, groups: allGroups[int]()}.run(func() (err error) {
		for i := range count {
			err = errors.Join(err, os.WriteFile("new", []byte("x"), 0o644), os.Link("new", "link"), os.Remove("new"),
				os.Rename("link", fmt.Sprint(i)), unix.Setxattr(".", "user.x", nil, 0))
		}
		return errors.Join(err, os.Chown("0", -1, lastGroup))
	})
	if entries, listErr := os.ReadDir(args[1] + "/groups"); len(entries) != count {
		return errors.Join(err, listErr, fmt.Errorf("another mount sees %d of %d files", len(entries), count))
	}
	return err
}

func TestSDKWithManyGroups(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true})
	ctx, admin := t.Context(), c.Client()
	if _, err := admin.Mkdir(ctx, client.Cred{GID: lastGroup}, admin.Root(), "dir", 0o770); err != nil {
		t.Fatal(err)
	}
	user, err := client.Dial(ctx, c.Master.Address, client.Options{Credentials: c.Credentials(), NamesBehind: true, Cred: client.Cred{UID: 1000, GID: 1000, Groups: allGroups[uint32]()}})
	expect.NoError(t, err)
	expect.NoError(t, user.Upload(ctx, "/proc/version", "/dir/f", client.TransferOptions{}), user.Close(), admin.Close())
	c.Restart()
	if out := c.Tool("cat", ":/dir/f").Must(); !strings.HasPrefix(out, "Linux") {
		t.Errorf("after a restart the file holds %q", out)
	}
}
