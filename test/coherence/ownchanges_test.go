package coherence

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func init() { cluster.Register("own-changes", ownChanges) }

// heldMount returns a mount whose changes of names call around in place of their RPC.
func heldMount(t *testing.T, c *cluster.Cluster, namesBehind bool, around func(send func())) (dir string) {
	changes := []string{"Create", "Mkdir", "Mknod", "Symlink", "Link", "Unlink", "Rmdir", "Rename"}
	intercept := func(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) (err error) {
		send := func() { err = invoke(ctx, method, req, reply, conn, opts...) }
		if slices.Contains(changes, path.Base(method)) {
			around(send)
		} else {
			send()
		}
		return err
	}
	dir = t.TempDir()
	server, err := fusefs.Mount(c.ClientWith(func(o *client.Options) {
		o.NamesBehind, o.PermissionsChecked = namesBehind, true
		o.DialOptions = append(o.DialOptions, grpc.WithChainUnaryInterceptor(intercept))
	}), dir, fusefs.Options{})
	expect.NoError(t, err)
	t.Cleanup(func() { expect.NoError(t, server.Unmount()) })
	return dir
}

// A gate is a local path by which a job holds an RPC of the test's process.
type gate string

func (g gate) arm() error { return os.WriteFile(string(g)+"/armed", nil, 0o600) }

func (g gate) holds() bool { return inodeAt(string(g)+"/held") != 0 }

func (g gate) release() error { return os.Remove(string(g) + "/held") }

// pass holds the first caller after arm.
func (g gate) pass() {
	if os.Rename(string(g)+"/armed", string(g)+"/held") == nil {
		for g.holds() {
			time.Sleep(time.Millisecond)
		}
	}
}

// start begins a call, and returns when the gate holds it or it has ended.
func (g gate) start(call func() error) (finish func() error) {
	result := make(chan error, 1)
	go func() { result <- errors.Join(g.arm(), call()) }()
	for !g.holds() && len(result) == 0 {
		time.Sleep(time.Millisecond)
	}
	return func() error { return errors.Join(g.release(), <-result) }
}

// inodeAt returns 0 for a path that does not exist.
func inodeAt(name string) uint64 {
	var st unix.Stat_t
	if unix.Lstat(name, &st) != nil {
		return 0
	}
	return st.Ino
}

func exchangeNames(from, to string) error {
	return unix.Renameat2(unix.AT_FDCWD, from, unix.AT_FDCWD, to, unix.RENAME_EXCHANGE)
}

// The reply to a change is held while another mount, and then another thread, looks at its names.
func TestAChangeIsSeenAtHomeNoLaterThanElsewhere(t *testing.T) { // G4
	cluster.NeedsLeases(t)
	c := cluster.Start(t, cluster.Options{Memory: true})
	other := c.Mount()
	for _, lease := range []string{"shared", "exclusive"} {
		g := gate(t.TempDir())
		home := heldMount(t, c, lease == "exclusive", func(send func()) {
			send()
			g.pass()
		})
		c.Job("own-changes", home, other.Path, string(g), lease).Must()
	}
}

func ownChanges(args []string) error {
	g, lease, c := gate(args[2]), args[3], &check{}
	for what, test := range map[string]struct {
		name   string
		change func(dir string) error
	}{
		"create":          {"/new", func(d string) error { return os.WriteFile(d+"/new", nil, 0o644) }},
		"mkdir":           {"/new", func(d string) error { return unix.Mkdir(d+"/new", 0o755) }},
		"mknod":           {"/new", func(d string) error { return unix.Mkfifo(d+"/new", 0o644) }},
		"symlink":         {"/new", func(d string) error { return unix.Symlink("file", d+"/new") }},
		"link":            {"/new", func(d string) error { return unix.Link(d+"/file", d+"/new") }},
		"unlink":          {"/file", func(d string) error { return unix.Unlink(d + "/file") }},
		"rmdir":           {"/dir", func(d string) error { return unix.Rmdir(d + "/dir") }},
		"rename's source": {"/file", func(d string) error { return unix.Rename(d+"/file", d+"/new") }},
		"rename's target": {"/new", func(d string) error { return unix.Rename(d+"/sub/file", d+"/new") }},
		"exchange":        {"/file", func(d string) error { return exchangeNames(d+"/sub/file", d+"/file") }},
	} {
		if lease == "exclusive" && what != "exchange" { // the others need no RPC
			continue
		}
		dir := fmt.Sprintf("/%s %s", lease, what)
		home, other := args[0]+dir, args[1]+dir
		c.done(errors.Join(os.MkdirAll(home+"/dir", 0o755), os.Mkdir(home+"/sub", 0o755),
			os.WriteFile(home+"/file", nil, 0o644), os.WriteFile(home+"/sub/file", nil, 0o644)), "prepare")
		before := inodeAt(home + test.name)
		finish := g.start(func() error { return test.change(home) })
		elsewhere, here := inodeAt(other+test.name), make(chan uint64)
		go func() { here <- inodeAt(home + test.name) }()
		time.Sleep(20 * time.Millisecond) // for a wrong answer; the right one waits for the reply
		c.done(finish(), what)
		found := <-here
		c.that(elsewhere != before && found == elsewhere, "%s: inode %d became %d elsewhere, and was then %d here", dir, before, elsewhere, found)
	}
	return c.err()
}
