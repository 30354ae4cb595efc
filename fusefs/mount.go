package fusefs

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"strconv"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/fusefs/internal/coherence"
	"github.com/distrifs/distrifs/fusefs/internal/mountpoint"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/fusefs/internal/transport"
	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/proto"
)

const maxWrite = transport.MaxWrite

// capabilities are those that go-fuse does not request by itself: O_TRUNC as part of OPEN, modes
// without the umask applied, clearing of set-ID bits (privileges.go), parallel asynchronous direct
// I/O, mappings of direct handles, and file handles (export.go). READDIRPLUS_AUTO is left out, so
// that every listing may carry attributes (readdirplus.go).
const capabilities = fuse.CAP_ATOMIC_O_TRUNC | fuse.CAP_DONT_MASK |
	fuse.CAP_HANDLE_KILLPRIV_V2 | fuse.CAP_ASYNC_DIO | fuse.CAP_DIRECT_IO_ALLOW_MMAP |
	fuse.CAP_SETXATTR_EXT | fuse.CAP_EXPORT_SUPPORT

// Server is a mount.
type Server struct {
	mountpoint string
	device     string // as in the kernel's table: "0:57"
	ended      chan struct{}
}

// Mount mounts the root of a client on a directory and serves it until it is
// unmounted. The caller keeps the client, and closes it after that.
//
// It returns an error that says what to do when the directory is missing, is no
// directory, or is in use; a mount that a crash left dead there is taken over. It
// waits for the master for as long as the client does.
func Mount(c *client.Client, mountpoint string, opts Options) (*Server, error) {
	registerClient(opts.Metrics, c)
	opts.ReadOnly = opts.ReadOnly || c.Export().ReadOnly
	opts.rootSquash = c.Export().RootSquash
	return mount(backend.Client{Client: c}, mountpoint, opts)
}

func mount(b backend.Backend, dir string, opts Options) (*Server, error) {
	opts.setDefaults()
	path, err := mountpoint.Prepare(dir)
	if err != nil {
		return nil, err
	}
	fs := newFileSystem(b, procfs.NewThreads(), time.Now, opts.Logger)
	fs.settings = settings{
		description: opts.Description, rootSquash: opts.rootSquash, localLocks: opts.LocalLocks,
		syncMount: opts.Sync, inode32: opts.Inode32, strictDirect: opts.StrictDirect,
	}
	if err := fs.checkRoot(context.Background()); err != nil {
		return nil, err
	}
	fd, err := mountpoint.Attach(path, opts.kernelOptions())
	if err != nil {
		return nil, err
	}
	kernel, err := connect(fs, fd, path, &opts)
	if err != nil {
		if err := mountpoint.Detach(path); err != nil {
			opts.Logger.Error("cannot unmount after a failed start", "mountpoint", path, "error", err)
		}
		return nil, fmt.Errorf("mount %s: FUSE handshake: %w", path, err)
	}
	s := &Server{mountpoint: path, ended: make(chan struct{})}
	stopWatching := s.adjust(fs, &opts)
	go func() {
		defer close(s.ended)
		kernel.Serve()
		stopWatching()
	}()
	return s, nil
}

// connect performs the INIT handshake on the descriptor of a mount.
func connect(fs *fileSystem, fd int, path string, opts *Options) (*transport.Device, error) {
	d, err := transport.New(fd, fs, fuseOptions(opts), opts.Metrics, opts.Logger)
	if err != nil {
		return nil, err
	}
	offered, err := d.Init()
	if err != nil {
		return nil, errors.Join(err, d.Close())
	}
	offered.LogMissing(opts.Logger)
	fs.aclVerdicts = offered.Has(fuse.CAP_SETXATTR_EXT)
	fs.attach(d, coherence.Config{
		Kernel:         d,
		CarriesMounts:  func() bool { return mountpoint.CarriesMounts(path) },
		ExpiresEntries: offered.Has(fuse.CAP_HAS_EXPIRE_ONLY),
		NoDirectMmap:   !offered.Has(fuse.CAP_DIRECT_IO_ALLOW_MMAP),
		BypassNewFiles: !opts.CacheNewFiles && offered.BypassesNewFiles(),
	})
	opts.limitNodes(fs, d, offered)
	return d, nil
}

// adjust applies the settings that depend on the kernel's mount table: read-ahead and access times.
// It does not touch the mount itself.
func (s *Server) adjust(fs *fileSystem, opts *Options) (stop func()) {
	fs.setAtime(opts)
	entry, ok, err := mounts.At(s.mountpoint)
	if err != nil || !ok {
		opts.Logger.Error("the mount is missing from the kernel's mount table", "mountpoint", s.mountpoint, "error", err)
		return func() {}
	}
	s.device = entry.Device
	if err := raiseReadAhead(entry.Device, opts.KernelReadAhead); err != nil {
		opts.Logger.Warn("cannot raise the kernel's read-ahead; sequential reads will be slower", "error", err)
	} else if os.Geteuid() == 0 {
		fs.caches.SetReadWindow(2 * opts.KernelReadAhead) // it starts a window when the reader enters the one before
	}
	watcher := watchFlags(entry.Device, fs.setAtime, opts.Logger)
	fs.remounted = watcher.poll
	return watcher.close
}

func (o *Options) setDefaults() {
	if o.FSName == "" {
		o.FSName = "distrifs"
	}
	if o.Subtype == "" {
		o.Subtype = "distrifs"
	}
	if o.KernelReadAhead == 0 {
		o.KernelReadAhead = o.defaultReadAhead()
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
}

func fuseOptions(opts *Options) *fuse.MountOptions {
	level := slog.LevelWarn
	if opts.Debug {
		level = slog.LevelDebug
	}
	return &fuse.MountOptions{
		MaxWrite:             maxWrite,
		MaxBackground:        opts.maxBackground(),
		CongestionThreshold:  transport.Congested,
		Name:                 opts.Subtype,
		DisableSplice:        true, // replies are in memory, so a pipe only adds a copy
		EnableSymlinkCaching: true,
		EnableAcl:            true,
		EnableLocks:          !opts.LocalLocks,
		ExtraCapabilities:    capabilities,
		DisabledCapabilities: fuse.CAP_PASSTHROUGH,
		Debug:                opts.Debug,
		Logger:               slog.NewLogLogger(opts.Logger.Handler(), level),
		PanicHandler: func(cause any) fuse.Status {
			opts.Logger.Error("panic while serving a request; please report this bug", "cause", cause, "stack", string(debug.Stack()))
			return fuse.EIO
		},
	}
}

// Mountpoint is the absolute path of the mount.
func (s *Server) Mountpoint() string { return s.mountpoint }

// Wait returns when the mount has ended: by Unmount, or from outside.
func (s *Server) Wait() { <-s.ended }

// Ended is closed when the mount has ended.
func (s *Server) Ended() <-chan struct{} { return s.ended }

// Unmount ends the mount and waits for the requests under way. It fails with
// Busy, and changes nothing, while a program uses the mount.
func (s *Server) Unmount() error {
	if err := s.takeDown(mountpoint.Unmount); err != nil {
		select {
		case <-s.ended: // from outside, meanwhile
			return nil
		default:
			return fmt.Errorf("unmount %s: %w", s.mountpoint, err)
		}
	}
	s.Wait()
	return nil
}

// Detach unmounts lazily. Programs that use the mount are served until they are done, or this
// process ends.
func (s *Server) Detach() error {
	if err := s.takeDown(mountpoint.Detach); err != nil && !errors.Is(err, errDetached) {
		return fmt.Errorf("detach %s: %w", s.mountpoint, err)
	}
	return nil
}

var errDetached = proto.E(proto.Busy, "unmount", "", "the mount is already detached but still in use")

// takeDown unmounts, unless that was done from outside: another filesystem may be mounted there
// now.
func (s *Server) takeDown(how func(mountpoint string) error) error {
	entry, ok, err := mounts.At(s.mountpoint)
	if err != nil {
		return err
	}
	if s.device != "" && (!ok || entry.Device != s.device) {
		return errDetached
	}
	return how(s.mountpoint)
}

// IsBusy tells whether Unmount failed because the mount is in use.
func IsBusy(err error) bool { return proto.KindOf(err) == proto.Busy }

// raiseReadAhead sets the kernel's read-ahead per open file, which only root may do.
func raiseReadAhead(device string, bytes int64) error {
	if os.Geteuid() != 0 {
		return nil
	}
	file := filepath.Join("/sys/class/bdi", device, "read_ahead_kb")
	return os.WriteFile(file, strconv.AppendInt(nil, bytes>>10, 10), 0)
}
