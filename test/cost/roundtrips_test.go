package cost

import (
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// roundTrip is the delay of a distant client's messages. Nothing else takes fake time, so the time
// that passes counts the round trips that the client waits for.
const roundTrip = 4 * time.Millisecond

// delayedConn delivers each write after roundTrip, in order.
type delayedConn struct {
	net.Conn
	mu   sync.Mutex
	last chan struct{} // closed when the last write is delivered
}

func (d *delayedConn) Write(p []byte) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	previous, done, data := d.last, make(chan struct{}), slices.Clone(p)
	d.last = done
	time.AfterFunc(roundTrip, func() {
		if previous != nil {
			<-previous
		}
		_, _ = d.Conn.Write(data) // the reader notices a broken connection
		close(done)
	})
	return len(p), nil
}

func (c *cluster) distant(o *client.Options) {
	o.Dial = func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := c.Dial(ctx, address)
		if err != nil {
			return nil, err
		}
		return &delayedConn{Conn: conn}, nil
	}
	o.DialOptions = append(o.DialOptions, grpc.WithContextDialer(o.Dial))
}

// program makes the calls that a tool makes for each file of a tree.
type program struct {
	*client.Client
	t        *testing.T
	async    bool
	releases sync.WaitGroup
}

func (p *program) create(name string) *client.File {
	_, _ = p.Stat(p.t.Context(), name) // the kernel's lookup finds nothing
	f := open(p.t, p.Client, name, os.O_WRONLY|os.O_CREATE|os.O_EXCL)
	write(p.t, f, noise(0, small), 0)
	return f
}

func (p *program) close(f *client.File) {
	if !p.async || !hooks.Mount(p.Client).StartFlush(f) {
		expect.NoError(p.t, f.FlushFor(p.t.Context(), 1))
	}
	p.releases.Go(func() { expect.NoError(p.t, f.Close()) })
}

func (p *program) setAttrs(f *client.File) {
	for _, set := range []client.SetAttr{{Mtime: &client.TimeSet{Time: time.Unix(1e9, 0)}}, {UID: new(uint32(7))}, {Mode: new(uint32(0o640))}} {
		_, err := p.SetAttr(p.t.Context(), root, f.Inode(), set)
		expect.NoError(p.t, err)
	}
}

func (p *program) tar(name string) {
	f := p.create(name)
	p.setAttrs(f)
	p.close(f)
}

func (p *program) rsync(name string) {
	f := p.create(name + ".tmp")
	p.close(f)
	p.setAttrs(f)
	expect.NoError(p.t, p.RenamePath(p.t.Context(), name+".tmp", name))
}

// git stores a loose object, and checks the file out.
func (p *program) git(name string) {
	ctx, f := p.t.Context(), p.create(name+".tmp")
	p.close(f)
	_, err := p.Link(ctx, root, f.Inode(), p.Root(), fmt.Sprint("object", f.Inode()))
	expect.NoError(p.t, err, p.Remove(ctx, name+".tmp"))
	p.close(p.create(name))
	_, err = p.Stat(ctx, name)
	expect.NoError(p.t, err)
}

func TestRoundTripsOfSmallFiles(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		p := &program{Client: c.mount(c.distant), t: t}
		for i := range files { // until it has its lease, inodes and connections
			p.tar(fmt.Sprint("/warm", i))
		}
		for _, tool := range []struct {
			name  string
			each  func(string)
			async bool
			limit float64
		}{
			{"tar", p.tar, false, 1.1}, {"rsync", p.rsync, false, 1.1}, {"git", p.git, false, 2.2},
			{"tar", p.tar, true, 0.1}, {"rsync", p.rsync, true, 1.1}, {"git", p.git, true, 1.1},
		} {
			expect.NoError(t, p.Sync(t.Context()))
			began := time.Now()
			p.async = tool.async
			for i := range files {
				tool.each(fmt.Sprint("/", tool.name, tool.async, i))
			}
			trips := float64(time.Since(began)) / float64(roundTrip) / files
			if t.Logf("%s, async-close %v: %.2f round trips for each file", tool.name, tool.async, trips); trips > tool.limit {
				t.Errorf("want at most %v", tool.limit)
			}
			p.releases.Wait()
		}
	})
}
