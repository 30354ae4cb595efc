package cluster

import (
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// FaultyDisk is a folder on a disk that fails as it is told to. It is served by the test's own
// process, which must not use the folder itself.
type FaultyDisk struct {
	Path   string
	Behind string // where its files are for who looks in spite of its fault
	fault  atomic.Pointer[Fault]
}

// Fault is what a call on a FaultyDisk meets: it may take its time, and ends with an errno unless that is OK.
// change tells whether the call changes anything.
type Fault func(change bool) fuse.Status

// The faults of disks.
var (
	NoFault      Fault = func(bool) fuse.Status { return fuse.OK }
	FailingDisk  Fault = func(bool) fuse.Status { return fuse.EIO }
	ReadOnlyDisk Fault = func(change bool) fuse.Status { return onlyIf(change, fuse.EROFS) }
	SlowDisk           = func(by time.Duration) Fault { return func(bool) fuse.Status { time.Sleep(by); return fuse.OK } }
	HangingDisk        = func(until <-chan struct{}) Fault { return func(bool) fuse.Status { <-until; return fuse.OK } }
)

func onlyIf(change bool, status fuse.Status) fuse.Status {
	if change {
		return status
	}
	return fuse.OK
}

// Become gives the disk another fault.
func (d *FaultyDisk) Become(f Fault) { d.fault.Store(&f) }

// FaultyDisk makes a disk of that size for a server's folder; it has no fault yet.
func (c *Cluster) FaultyDisk(name string, bytes int64) *FaultyDisk {
	c.t.Helper()
	d := &FaultyDisk{Path: filepath.Join(c.Dir, name), Behind: filepath.Join(c.Dir, name+"-behind")}
	d.Become(NoFault)
	c.OwnDisk(d.Behind, bytes)
	if err := os.Mkdir(d.Path, 0o755); err != nil {
		c.t.Fatal(err)
	}
	root, err := fs.NewLoopbackRoot(d.Behind)
	if err != nil {
		c.t.Fatal(err)
	}
	server, err := fuse.NewServer(&faultyCalls{fs.NewNodeFS(root, &fs.Options{}), d}, d.Path, &fuse.MountOptions{FsName: name, DirectMount: true})
	if err != nil {
		c.t.Fatalf("mount a disk on %s: %v", d.Path, err)
	}
	go server.Serve()
	if err := server.WaitMount(); err != nil {
		c.t.Fatal(err)
	}
	c.disks = append(c.disks, d.Path)
	return d
}

// faultyCalls passes on the calls that a server makes, unless the disk has a fault.
type faultyCalls struct {
	fuse.RawFileSystem
	disk *FaultyDisk
}

func (c *faultyCalls) meet(change bool) fuse.Status { return (*c.disk.fault.Load())(change) }

func (c *faultyCalls) unless(change bool, call func() fuse.Status) fuse.Status {
	if s := c.meet(change); s != fuse.OK {
		return s
	}
	return call()
}

func (c *faultyCalls) Lookup(cancel <-chan struct{}, h *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	return c.unless(false, func() fuse.Status { return c.RawFileSystem.Lookup(cancel, h, name, out) })
}

func (c *faultyCalls) Open(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	return c.unless(in.Flags&uint32(os.O_WRONLY|os.O_RDWR) != 0, func() fuse.Status { return c.RawFileSystem.Open(cancel, in, out) })
}

func (c *faultyCalls) Read(cancel <-chan struct{}, in *fuse.ReadIn, buf []byte) (fuse.ReadResult, fuse.Status) {
	if s := c.meet(false); s != fuse.OK {
		return nil, s
	}
	return c.RawFileSystem.Read(cancel, in, buf)
}

func (c *faultyCalls) Write(cancel <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	if s := c.meet(true); s != fuse.OK {
		return 0, s
	}
	return c.RawFileSystem.Write(cancel, in, data)
}

func (c *faultyCalls) Writev(cancel <-chan struct{}, in *fuse.WriteIn, data [][]byte) (uint32, fuse.Status) {
	if s := c.meet(true); s != fuse.OK {
		return 0, s
	}
	return c.RawFileSystem.Writev(cancel, in, data)
}

func (c *faultyCalls) Create(cancel <-chan struct{}, in *fuse.CreateIn, name string, out *fuse.CreateOut) fuse.Status {
	return c.unless(true, func() fuse.Status { return c.RawFileSystem.Create(cancel, in, name, out) })
}

func (c *faultyCalls) Mkdir(cancel <-chan struct{}, in *fuse.MkdirIn, name string, out *fuse.EntryOut) fuse.Status {
	return c.unless(true, func() fuse.Status { return c.RawFileSystem.Mkdir(cancel, in, name, out) })
}

func (c *faultyCalls) Unlink(cancel <-chan struct{}, h *fuse.InHeader, name string) fuse.Status {
	return c.unless(true, func() fuse.Status { return c.RawFileSystem.Unlink(cancel, h, name) })
}

func (c *faultyCalls) Rename(cancel <-chan struct{}, in *fuse.RenameIn, from, to string) fuse.Status {
	return c.unless(true, func() fuse.Status { return c.RawFileSystem.Rename(cancel, in, from, to) })
}

func (c *faultyCalls) SetAttr(cancel <-chan struct{}, in *fuse.SetAttrIn, out *fuse.AttrOut) fuse.Status {
	return c.unless(true, func() fuse.Status { return c.RawFileSystem.SetAttr(cancel, in, out) })
}

func (c *faultyCalls) Fallocate(cancel <-chan struct{}, in *fuse.FallocateIn) fuse.Status {
	return c.unless(true, func() fuse.Status { return c.RawFileSystem.Fallocate(cancel, in) })
}

func (c *faultyCalls) Fsync(cancel <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	return c.unless(true, func() fuse.Status { return c.RawFileSystem.Fsync(cancel, in) })
}

func (c *faultyCalls) FsyncDir(cancel <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	return c.unless(true, func() fuse.Status { return c.RawFileSystem.FsyncDir(cancel, in) })
}
