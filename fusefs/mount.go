package fusefs

import (
	"cmp"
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
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/fusefs/internal/coherence"
	"github.com/distrifs/distrifs/fusefs/internal/limit"
	"github.com/distrifs/distrifs/fusefs/internal/mountpoint"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/fusefs/internal/sentinel"
	"github.com/distrifs/distrifs/fusefs/internal/transport"
	"github.com/distrifs/distrifs/internal/logpaths"
	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/internal/succession"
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

	fs     *fileSystem
	kernel *transport.Device
	quirks succession.Quirks
}

// Mount mounts the root of a client on a directory and serves it until it is
// unmounted. The caller keeps the client, and closes it after that.
//
// It returns an error that says what to do when the directory is missing, is no
// directory, or is in use; a mount that a crash left dead there is taken over. It
// waits for the master for as long as the client does.
func Mount(c *client.Client, mountpoint string, opts Options) (*Server, error) {
	return mount(backendOf(c, &opts), mountpoint, opts)
}

// backendOf also completes the options from the client.
func backendOf(c *client.Client, opts *Options) backend.Backend {
	registerClient(opts.Metrics, c)
	opts.ReadOnly = opts.ReadOnly || c.Export().ReadOnly
	opts.rootSquash, opts.client = c.Export().RootSquash, c
	return backend.Client{Client: c}
}

func mount(b backend.Backend, dir string, opts Options) (*Server, error) {
	s, fd, err := attach(b, dir, &opts)
	if err != nil {
		return nil, err
	}
	if _, err := s.connect(fd, &opts, &succession.Store{}); err != nil {
		return nil, s.abandon(err)
	}
	s.serve(&opts)
	return s, nil
}

func newServer(b backend.Backend, newThreads func(*slog.Logger) procfs.Threads, path string, opts *Options) *Server {
	opts.setDefaults()
	fs := newFileSystem(b, newThreads(opts.Logger), opts.memory(), time.Now, opts.Logger)
	fs.client = opts.client
	fs.settings = settings{
		description: opts.Description, rootSquash: opts.rootSquash, localLocks: opts.LocalLocks,
		syncMount: opts.Sync, inode32: opts.Inode32, asyncClose: opts.AsyncClose, hard: opts.Hard,
		liveNumbers: fs.root.Snapshot() != 0,
	}
	fs.limits.Set(limit.Amounts{limit.Read: opts.ReadLimit, limit.Write: opts.WriteLimit, limit.Calls: opts.OpsLimit})
	return &Server{mountpoint: path, ended: make(chan struct{}), fs: fs}
}

// attach makes a mount, and returns its FUSE descriptor.
func attach(b backend.Backend, dir string, opts *Options) (s *Server, fd int, err error) {
	if err := opts.checkIDMap(); err != nil {
		return nil, 0, err
	}
	opts.idmapped = opts.IDMap
	path, err := mountpoint.Prepare(dir)
	if err != nil {
		return nil, 0, err
	}
	s = newServer(b, procfs.NewThreads, path, opts)
	if err := s.fs.checkRoot(context.Background()); err != nil {
		return nil, 0, err
	}
	s.quirks = findQuirks(anyPrivateMount, opts.Logger) // first: the mount may cover the temporary directory
	if fd, err = mountpoint.Attach(path, opts.kernelOptions()); err != nil {
		return nil, 0, err
	}
	entry, ok, err := mounts.At(path)
	if s.device = entry.Device; err != nil || !ok {
		opts.Logger.Error("the mount is missing from the kernel's mount table", "mountpoint", path, "error", err)
	}
	return s, fd, nil
}

// abandon removes a mount that could not be completed.
func (s *Server) abandon(cause error) error {
	if s.kernel != nil {
		cause = errors.Join(cause, s.kernel.Close())
	}
	if err := mountpoint.Detach(s.mountpoint); err != nil {
		s.fs.log.Error("cannot unmount after a failed start", "mountpoint", s.mountpoint, "error", err)
	}
	return fmt.Errorf("mount %s: FUSE handshake: %w", s.mountpoint, cause)
}

// open takes over the descriptor of a mount.
func (s *Server) open(fd int, opts *Options, store *succession.Store) (err error) {
	if s.kernel, err = transport.New(fd, s.fs, fuseOptions(opts), opts.Metrics, opts.Logger); err == nil {
		s.kernel.Keep(store)
		s.kernel.LimitMemory(opts.callMemory(), s.fs.backend.User)
		s.kernel.JudgeStalls(newStallJudge(opts).judge)
	}
	return err
}

// connect is open for a new mount, and performs the INIT handshake.
func (s *Server) connect(fd int, opts *Options, store *succession.Store) (offered transport.Features, err error) {
	if err := s.open(fd, opts, store); err != nil {
		return offered, err
	}
	if offered, err = s.kernel.Init(); err == nil {
		err = offered.Check()
	}
	if err == nil {
		s.adopt(offered, opts)
	}
	if err == nil && opts.IDMap && !allowsIDMaps(offered.Reply) {
		err = badOption("idmap", "it needs Linux 6.12 or later")
	}
	return offered, err
}

// adopt fits the filesystem to what the kernel offers.
func (s *Server) adopt(offered transport.Features, opts *Options) {
	for _, gap := range gapsOf(offered, s.quirks) {
		opts.Logger.Info("the kernel lacks a FUSE feature", "feature", gap.Feature, "effect", gap.Effect)
	}
	s.fs.aclVerdicts = offered.Has(fuse.CAP_SETXATTR_EXT)
	s.fs.attach(s.kernel, coherence.Config{
		Kernel:         s.kernel,
		Device:         s.device,
		CarriesMounts:  func() bool { return mountpoint.CarriesMounts(s.mountpoint) },
		DropEntries:    func(dir proto.InodeID) { hooks.Mount(s.fs.client).DropEntries(dir) },
		MaxDropping:    opts.maxDropping(),
		MayOverflow:    opts.mayOverflow,
		ExpiresEntries: offered.Has(fuse.CAP_HAS_EXPIRE_ONLY),
		NoDirectMmap:   !offered.Has(fuse.CAP_DIRECT_IO_ALLOW_MMAP),
		DirectWrites:   offered.HasDirectWrites(),
		DeferAfter:     map[bool]time.Duration{true: exitPatience}[opts.Hard],
		WeakExpiry:     s.quirks.WeakExpiry,
		FragileCounts:  s.quirks.FragileCounts,
	})
	s.fs.device = s.device
	if !opts.LocalLocks && opts.client != nil {
		s.fs.dirLocks.local = procfs.NewFlocks(s.device, s.fs.now)
	}
	s.startSyncs(offered.DropWaits())
	if s.device != "" {
		s.fs.toucher = sentinel.NewToucher(s.device)
	}
	if opts.idmapped && offered.Has(fuse.CAP_ALLOW_IDMAP) {
		s.fs.backend.Identify(procfs.NewIdentifier(s.device, s.fs.now))
	}
	opts.limitNodes(s.fs, s.kernel, offered)
	logpaths.SetResolver(opts.Logger, func(ino proto.InodeID) string {
		if below, ok := s.fs.caches.PathForLog(ino); ok {
			return filepath.Join(s.mountpoint, below)
		}
		return ""
	})
}

// serve handles requests in the background until the mount has ended.
func (s *Server) serve(opts *Options) {
	stopWatching, stopDiagnosis := s.adjust(opts), s.startDiagnosis(opts.client)
	go func() {
		defer close(s.ended)
		s.kernel.Serve()
		_ = s.fs.caches.DrainDeferred(context.Background()) // fails only when its context ends
		stopWatching()
		stopDiagnosis()
		s.fs.syncs.sentinel.Close()
		s.fs.toucher.Close()
	}()
	// After a crash the sentinel is as dirty as it was, and an idle mount may be unmounted at any moment.
	if open, mappable := s.fs.OpenFiles(); mappable || !opts.ReadOnly && (open || !s.fs.restart.crashed) {
		s.fs.syncs.sentinel.Start()
	}
}

// adjust applies the settings that depend on the kernel's mount table: read-ahead and access times.
// It does not touch the mount itself.
func (s *Server) adjust(opts *Options) (stop func()) {
	fs := s.fs
	fs.setAtime(opts)
	if s.device == "" {
		return func() {}
	}
	if err := raiseReadAhead(s.device, opts.KernelReadAhead); err != nil {
		opts.Logger.Warn("cannot raise the kernel's read-ahead; sequential reads will be slower", "error", err)
	} else if os.Geteuid() == 0 {
		fs.caches.SetReadWindow(2 * opts.KernelReadAhead) // it starts a window when the reader enters the one before
	}
	return fs.watchFlags()
}

func (o *Options) setDefaults() {
	o.FSName, o.Subtype = cmp.Or(o.FSName, "distrifs"), cmp.Or(o.Subtype, "distrifs")
	o.KernelReadAhead = cmp.Or(o.KernelReadAhead, o.defaultReadAhead())
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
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
		IDMappedMount:        opts.idmapped,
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

// Ended is closed when the mount has ended: by Unmount, or from outside.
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
	<-s.ended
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
	s.fs.syncs.sentinel.Settle()
	s.fs.toucher.Close()
	return how(s.mountpoint)
}

// raiseReadAhead sets the kernel's read-ahead per open file, which only root may do.
func raiseReadAhead(device string, bytes int64) error {
	if os.Geteuid() != 0 {
		return nil
	}
	file := filepath.Join("/sys/class/bdi", device, "read_ahead_kb")
	return os.WriteFile(file, strconv.AppendInt(nil, bytes>>10, 10), 0)
}
