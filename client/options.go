package client

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"time"

	"github.com/google/uuid"
	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/client/internal/parts"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/pipeline/loan"
	"github.com/distrifs/distrifs/proto"
)

// Defaults of Options.
const (
	DefaultDialTimeout = 10 * time.Second
	DefaultIOTimeout   = 60 * time.Second
	DefaultReadAhead   = 8 << 20
	DefaultReadBuffer  = 128 << 20
	DefaultWriteBuffer = 64 << 20
)

const (
	minBuffer      = 4 * PieceSize // so that no file waits for its own buffers
	maxWriteBuffer = 256 << 20
	maxMessage     = 32 << 20 // bytes of a message to or from the master

	ampleMemory = 1 << 30 // bytes
)

// Options configure [Dial]. The zero value of each field selects its default.
type Options struct {
	// Name identifies the client in the cluster's status and logs. Default: host name and process ID.
	Name string
	// Subfolder is the directory that paths and [Client.Root] start at. Default: "/".
	Subfolder string
	// Credentials is the directory that 'distrifs join' wrote, or "none" for an open cluster. Default:
	// $DISTRIFS_CREDENTIALS, or else any found in ~/.config/distrifs/credentials or
	// /etc/distrifs/credentials. With credentials, the client never connects without TLS.
	Credentials string
	// Cred is the identity of path-based calls. Default: this process, with its current umask.
	Cred Cred

	// DialTimeout bounds the wait for the master's first reply. Default: 10 s.
	DialTimeout time.Duration
	// IOTimeout bounds how long a call retries while servers are unreachable. Default: 60 s.
	IOTimeout time.Duration

	// ReadAhead is the most bytes read ahead per open file. Default: 8 MiB. Negative turns it off.
	ReadAhead int64
	// ReadBuffer is the most bytes read ahead for all files together. Half as much again may
	// hold data of open files that other clients change. Default: 128 MiB.
	ReadBuffer int64
	// WriteBuffer is the most bytes of writes that chunkservers have yet to acknowledge, for all files
	// together. Default: 64 MiB. Minimum: 4 MiB.
	WriteBuffer int64
	// CacheDir is a directory on a local disk that keeps the data read, also for later clients. It
	// needs Linux and leases. Default: no disk cache.
	CacheDir string
	// CacheSize is the most bytes that CacheDir takes. Default: 10 GiB. Minimum: 16 MiB.
	CacheSize int64
	// CacheFS is the filesystem of CacheDir, for this module's simulation. Default: the host's.
	CacheFS disk.FS
	// MemoryLimit is the bytes that the process may use, or 0. Below 1 GiB it shrinks the metadata
	// cache and the defaults of ReadBuffer and WriteBuffer in proportion, and the buffer pools, which all
	// clients of the process share. Above that, the default of WriteBuffer grows to a sixteenth of it, or at
	// most 256 MiB, while the chunkservers take that much within 4 s.
	MemoryLimit int64

	// Atime selects which reads update access times. Default: none.
	Atime Atime
	// KeepSetIDs stops writes from clearing the set-user-ID and set-group-ID bits. It is for a caller
	// that clears them itself, as the mount does.
	KeepSetIDs bool

	// NoLeases selects close-to-open consistency: an open sees what was closed before it, and
	// attributes and directory entries may be up to 1 s old.
	NoLeases bool
	// NamesBehind turns on metadata write-back. Under an exclusive lease, creating, renaming and
	// removing then return before they are durable. Closing a file waits until the master has received
	// its operations; [File.Sync] and [Client.SyncDir] wait until they are durable.
	NamesBehind bool
	// NoShortCircuit uses TCP even for servers on this host, instead of unix sockets and direct reads
	// of replica files.
	NoShortCircuit bool
	// PermissionsChecked declares that the caller has verified search permission on the directories
	// that it looks into, as the kernel does for a mount. Lookups by users other than root can then be
	// served from the cache.
	PermissionsChecked bool

	// Logger receives retries and failures. Default: nothing is logged.
	Logger *slog.Logger

	// Dial connects to a chunkserver. Default: TCP, or a unix socket on this host.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// Borrow opens a replica on this host for short-circuit reads. Default: [loan.Borrow] with the
	// client's credentials, or none if Dial is set.
	Borrow func(address string, chunk uuid.UUID, version proto.Version) (*loan.Replica, error)
	// DialOptions are added to those of the gRPC connection to the master.
	DialOptions []grpc.DialOption

	hiddenOptions
	source         *auth.Source              // set by Dial
	processUmask   bool                      // Cred is the default; see creator
	maxWriteBuffer int64                     // what the default of WriteBuffer may grow to
	maxLeases      int                       // for tests; 0 selects the default
	wrapData       func(dataPlane) dataPlane // for tests; may be nil
}

func (o *Options) setDefaults() {
	o.DialTimeout = positiveOr(o.DialTimeout, DefaultDialTimeout)
	o.IOTimeout = positiveOr(o.IOTimeout, DefaultIOTimeout)
	if o.Name == "" {
		host, err := os.Hostname()
		if err != nil {
			host = "unknown host"
		}
		o.Name = fmt.Sprintf("%s pid %d", host, os.Getpid())
	}
	if c := o.Cred; c.UID == 0 && c.GID == 0 && c.Groups == nil && c.Umask == 0 {
		o.Cred, o.processUmask = processCred(), true
	}
	o.ReadAhead = cmp.Or(o.ReadAhead, DefaultReadAhead)
	o.ReadBuffer = positiveOr(o.ReadBuffer, o.fit(DefaultReadBuffer))
	if o.WriteBuffer <= 0 {
		o.maxWriteBuffer = min(o.MemoryLimit/16, maxWriteBuffer)
	}
	o.WriteBuffer = max(positiveOr(o.WriteBuffer, o.fit(DefaultWriteBuffer)), minBuffer)
	o.maxLeases = cmp.Or(o.maxLeases, int(o.fit(metacache.DefaultMaxLeases)))
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
}

// fit scales a default, which suits ampleMemory, down to the memory limit.
func (o *Options) fit(size int64) int64 {
	return max(size*min(positiveOr(o.MemoryLimit, ampleMemory), ampleMemory)/ampleMemory, size/16)
}

func positiveOr[T ~int64](value, fallback T) T { return cmp.Or(max(value, 0), fallback) }

// processCred returns the identity of this process.
func processCred() Cred {
	cred := Cred{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())}
	if groups, err := os.Getgroups(); err == nil {
		for _, g := range groups {
			cred.Groups = append(cred.Groups, uint32(g))
		}
	}
	return cred
}

// openCredentials loads the client's credentials for a list of masters, if there are any.
func (o *Options) openCredentials(masters string) (*auth.Source, error) {
	return auth.Open(auth.Options{
		Dir: cmp.Or(o.Credentials, os.Getenv("DISTRIFS_CREDENTIALS")), Search: auth.SearchPath(masters),
		Roles: []auth.Role{auth.RoleClient, auth.RoleAdmin}, Log: o.Logger, Previous: parts.Of(&o.hiddenOptions).Previous,
	})
}

func (o *Options) grpcOptions() []grpc.DialOption {
	options := []grpc.DialOption{
		o.source.DialOption(),
		grpc.WithNoProxy(),
		grpc.WithStaticStreamWindowSize(proto.StreamWindow),
		grpc.WithStaticConnWindowSize(proto.ConnectionWindow),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true), grpc.MaxCallRecvMsgSize(maxMessage), grpc.MaxCallSendMsgSize(maxMessage)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 4 * time.Second, PermitWithoutStream: true}),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           leader.Backoff,
			MinConnectTimeout: 3 * time.Second,
		}),
	}
	if o.shortCircuits() {
		options = append(options, grpc.WithContextDialer(o.dialer().Control))
	}
	options = append(options, o.DialOptions...)
	if o.source.Credentials() != nil { // nothing may replace TLS
		options = append(options, o.source.DialOption())
	}
	return options
}
