package coherence

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/acl"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// callCount counts the calls of a client by method.
type callCount struct {
	mu    sync.Mutex
	calls map[string]int
}

func (n *callCount) count(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, call grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	n.mu.Lock()
	if n.calls == nil {
		n.calls = map[string]int{}
	}
	n.calls[method]++
	n.mu.Unlock()
	return call(ctx, method, req, reply, conn, opts...)
}

// take gives the calls since the last time, and how many there were.
func (n *callCount) take() (calls map[string]int, sum int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, count := range n.calls {
		sum += count
	}
	calls, n.calls = n.calls, nil
	return calls, sum
}

// countedClient is a client whose calls are counted.
func countedClient(t *testing.T, c *cluster.Cluster, opts client.Options) (*client.Client, *callCount) {
	t.Helper()
	count := &callCount{}
	opts.DialOptions = []grpc.DialOption{grpc.WithUnaryInterceptor(count.count)}
	opts.Credentials = c.Credentials()
	own, err := client.Dial(t.Context(), c.Master.Address, opts)
	expect.NoError(t, err)
	return own, count
}

// What a client does in a folder of its own costs no call for each name.
func TestNamesBehindCostNoCalls(t *testing.T) {
	const names = 60
	cluster.NeedsLeases(t)
	c := cluster.Start(t, cluster.Options{Background: -1, ChunkSize: 1 << 20, Memory: true})
	own, count := countedClient(t, c, client.Options{NamesBehind: true})
	defer own.Close()
	ctx, cred := t.Context(), client.Cred{}
	mkdir := func(parent client.Attr, name string) client.Attr {
		t.Helper()
		attr, err := own.Mkdir(ctx, cred, parent.Inode, name, 0o755)
		expect.NoError(t, err)
		return attr
	}
	top := mkdir(client.Attr{Inode: own.Root()}, "top")
	for i := range 4 { // the first ones are not answered here
		mkdir(top, fmt.Sprint(i))
	}
	dir := mkdir(top, "names")
	mkdir(dir, "first")
	count.take()
	for i := range names {
		name := fmt.Sprint("file-", i)
		f, err := own.CreateInode(ctx, cred, dir.Inode, name, 0o644, unix.O_WRONLY|unix.O_EXCL)
		expect.NoError(t, err)
		_, err = f.WriteAt([]byte("hello"), 0)
		expect.NoError(t, err)
		expect.NoError(t, own.SetXattr(ctx, cred, f.Inode(), "user.kept", []byte(name), 0))
		expect.NoError(t, own.SetXattr(ctx, cred, f.Inode(), acl.AccessXattr, acl.FromMode(0o640).Encode(nil), 0))
		expect.NoError(t, own.SetXattr(ctx, cred, dir.Inode, "user.gone", nil, unix.XATTR_CREATE))
		expect.NoError(t, own.RemoveXattr(ctx, cred, dir.Inode, "user.gone"))
		expect.NoError(t, f.Close())
		linked, err := own.Link(ctx, cred, f.Inode(), dir.Inode, name+"-too")
		expect.NoError(t, err)
		if linked.Nlink != 2 {
			t.Fatalf("%d names", linked.Nlink)
		}
		below := fmt.Sprint("dir-", i)
		mkdir(dir, below)
		_, err = own.Rename(ctx, cred, dir.Inode, name, dir.Inode, "moved", 0)
		expect.NoError(t, err)
		mode := uint32(0o600)
		_, err = own.SetAttr(ctx, cred, f.Inode(), client.SetAttr{Mode: &mode})
		expect.NoError(t, err)
		attr, err := own.Lookup(ctx, cred, dir.Inode, "moved")
		expect.NoError(t, err)
		if attr.Inode != f.Inode() || attr.Size != 5 || attr.Mode != unix.S_IFREG|0o600 || attr.Blocks != 8 {
			t.Fatalf("it is %+v", attr)
		}
		if i%2 == 1 {
			expect.NoError(t, own.Unlink(ctx, cred, dir.Inode, "moved"))
			expect.NoError(t, own.Rmdir(ctx, cred, dir.Inode, below))
		}
	}
	if calls, sum := count.take(); sum > names {
		t.Errorf("%d calls for %d changes: %v", sum, 10*names, calls)
	}
	expect.NoError(t, own.SyncDir(ctx, dir.Inode))
	page, err := c.Client().ReadDir(ctx, cred, dir.Inode, 0, client.AllAttrs)
	expect.NoError(t, err)
	if len(page.Entries) != names/2+names+1 {
		t.Errorf("another client sees %d names", len(page.Entries))
	}
}

// Who removes all files of a directory that another client has filled does not wait for the master's log at each, however
// many there are, and in whatever order. Any call waits for it: the removals before have to be durable.
func TestRemovingManyFilesWaitsForFew(t *testing.T) {
	testsize.Long(t)
	const files = 30_000
	cluster.NeedsLeases(t)
	c := cluster.Start(t, cluster.Options{Background: -1, Plain: true, Memory: true})
	ctx, cred := t.Context(), client.Cred{}
	for _, order := range []string{"as listed", "as made", "as made, beside the maker"} {
		t.Run(order, func(t *testing.T) {
			maker, _ := countedClient(t, c, client.Options{NamesBehind: true})
			dir, err := maker.Mkdir(ctx, cred, maker.Root(), order, 0o755)
			expect.NoError(t, err)
			var made, listed []string
			for i := range files {
				made = append(made, fmt.Sprint(i))
				_, err := maker.Mknod(ctx, cred, dir.Inode, made[i], unix.S_IFREG|0o644, 0)
				expect.NoError(t, err)
			}
			beside := order == "as made, beside the maker" // then some are removed by the master while it gives the others back
			if beside {
				defer maker.Close()
			} else {
				expect.NoError(t, maker.Close())
			}
			own, count := countedClient(t, c, client.Options{NamesBehind: true})
			defer own.Close()
			for cookie, end := uint64(0), false; !end; {
				page, err := own.ReadDir(ctx, cred, dir.Inode, cookie, client.KnownAttrs)
				expect.NoError(t, err)
				for _, entry := range page.Entries {
					listed, cookie = append(listed, entry.Name), entry.Cookie
				}
				end = page.End
			}
			names := made
			if order == "as listed" {
				names = listed
			}
			for _, name := range names {
				expect.NoError(t, own.Unlink(ctx, cred, dir.Inode, name))
			}
			if calls, sum := count.take(); len(names) != files || sum > files/25 || !beside && calls[pb.Master_Unlink_FullMethodName] > files/100 {
				t.Errorf("%d of %d files: %v", len(names), files, calls)
			}
		})
	}
}

// What is written to a file that a client has to itself, and synced, costs a call for each new chunk. What the
// client says of the file then is what the master says.
func TestCommitsCostNoCalls(t *testing.T) {
	const chunk, appends = 1 << 20, 400
	cluster.NeedsLeases(t)
	c := cluster.Start(t, cluster.Options{Background: -1, ChunkSize: chunk, Memory: true})
	own, count := countedClient(t, c, client.Options{NamesBehind: true})
	defer own.Close()
	ctx, cred := t.Context(), client.Cred{}
	f, err := own.CreateInode(ctx, cred, own.Root(), "file", 0o644, unix.O_RDWR|unix.O_EXCL)
	expect.NoError(t, err)
	defer f.Close()
	write := func(n int, off int64) {
		t.Helper()
		_, err := f.WriteAt(make([]byte, n), off)
		expect.NoError(t, err)
		expect.NoError(t, f.Sync(ctx))
	}
	agree := func(when string) {
		t.Helper()
		here, err := own.GetAttr(ctx, f.Inode())
		expect.NoError(t, err)
		there, err := c.Client().GetAttr(ctx, f.Inode())
		expect.NoError(t, err)
		if here.Size != there.Size || here.Blocks != there.Blocks || !here.Mtime.Equal(there.Mtime) || !here.Ctime.Equal(there.Ctime) {
			t.Fatalf("%s the file is here\n%+v, there\n%+v", when, here, there)
		}
	}
	write(100, 0)
	count.take()
	end := int64(100)
	for i := range appends {
		n := i * 97 % 10_000
		write(n, end)
		end += int64(n)
	}
	if calls, _ := count.take(); calls[pb.Master_Commit_FullMethodName] > int(end/chunk)+1 {
		t.Errorf("%d appends: %v", appends, calls)
	}
	agree("after appends")
	random := rand.New(rand.NewPCG(1, 2))
	for i := range 200 {
		switch n, off := 1+random.Int64N(3*chunk/2), random.Int64N(8*chunk); random.IntN(8) {
		case 0:
			expect.NoError(t, f.Truncate(ctx, off))
		case 1:
			expect.NoError(t, f.PunchHole(ctx, off, n))
		default:
			write(int(1+n/100), off)
		}
		if i%3 == 0 {
			agree(fmt.Sprintf("after step %d", i))
		}
	}
}

// A listing takes a call for a thousand names, also where nothing may be kept of what it tells.
func TestALongListingTakesFewCalls(t *testing.T) {
	testsize.Long(t)
	const names = 5000
	for name, args := range map[string][]string{"leases": nil, "no leases": {"--lease-time", "0"}} {
		t.Run(name, func(t *testing.T) {
			c := cluster.Start(t, cluster.Options{Background: -1, Plain: true, Memory: true, MasterArgs: args})
			c.Shell(c.Mount().Path, fmt.Sprintf("mkdir d; cd d; seq %d | xargs touch; sync", names))
			own, count := countedClient(t, c, client.Options{})
			defer own.Close()
			dir, err := own.Lookup(t.Context(), client.Cred{}, own.Root(), "d")
			expect.NoError(t, err)
			count.take()
			found := 0
			for cookie, end := uint64(0), false; !end; {
				page, err := own.ReadDir(t.Context(), client.Cred{}, dir.Inode, cookie, client.AllAttrs)
				expect.NoError(t, err)
				found += len(page.Entries)
				if end = page.End; !end {
					cookie = page.Entries[len(page.Entries)-1].Cookie
				}
			}
			calls, _ := count.take()
			if reads := calls[pb.Master_ReadDir_FullMethodName]; found != names || reads > names/1000+3 {
				t.Errorf("%d names in %d calls", found, reads)
			}
		})
	}
}
