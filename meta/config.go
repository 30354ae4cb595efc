package meta

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/membership"
	"github.com/distrifs/distrifs/meta/internal/security"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/wal"
	"github.com/distrifs/distrifs/proto"
)

// Config configures a Master. Zero values select the defaults, unless noted otherwise.
type Config struct {
	Dir     string       // of log and checkpoints; required
	FS      disk.FS      // default: disk.OS
	Logger  *slog.Logger // default: discards
	Version string       // of the software, for Status

	// Metrics receives the master's metrics; default: nothing is measured.
	Metrics prometheus.Registerer

	// Advertise is the HOST:PORT at which other masters reach this one. Without a host, the leader
	// fills in the address that it sees. It is required with Join.
	Advertise string
	// Join lists masters, separated by commas, whose group an empty directory is to join. For a
	// directory that is a member already it is only checked.
	Join string
	// Renumber lists the masters that have moved with their directories, as OLD=NEW pairs of HOST:PORT
	// separated by commas. Every member needs it for one start.
	Renumber string

	// Credentials is the directory with this master's credentials, or "none". If it is empty, they are
	// looked for in Dir/credentials and then in CredentialsSearch.
	Credentials         string
	CredentialsSearch   []string
	CertificateLifetime time.Duration // of those that this master issues; default 30 days

	// Secure decides what a master without credentials does. If it is set, the master creates them
	// for a new cluster and refuses an existing one. Otherwise the cluster is open.
	Secure bool

	// Properties of the cluster. They are fixed when it is created. Afterwards zero accepts the
	// stored value, and anything else must match it.
	ChunkSize   uint64 // bytes, a power of two; default 64 MiB
	Replicas    uint32 // of each chunk, 1 to 8; default 3
	MinReplicas uint32 // 1 to Replicas; default 2, or Replicas if less
	// RootUID and RootGID own the root directory of a new cluster.
	RootUID, RootGID uint32
	// InitialFeatureLevel is the level of a new cluster; default: the highest supported.
	InitialFeatureLevel proto.FeatureLevel

	BackupDir   string        // for scheduled backups besides those on the chunkservers; default: none
	BackupEvery time.Duration // for both; default 1 h
	BackupKeep  int           // how many to keep in BackupDir; default 24

	SessionTimeout time.Duration // silence that ends a session; default 30 s
	// LeaseTime is how long a client's leases outlive the last answer to a keepalive; at
	// most SessionTimeout. 0: no leases are granted.
	LeaseTime    time.Duration
	ReclaimTime  time.Duration // how long uncommitted work of an expired session is kept; default 24 h
	Heartbeat    time.Duration // how often chunkservers send one; default 3 s
	Report       time.Duration // how often they send a block report; default 30 s
	DeadAfter    time.Duration // silence after which a chunkserver is dead; default 10 s
	RepairDelay  time.Duration // from death to the first copy; default none
	RepairEvery  time.Duration // between scans for chunks to repair; default 1 s
	SafeMode     time.Duration // the longest wait for reports after a start; default 60 s
	Quiet        time.Duration // a chunk written within is not repaired yet; default 5 s
	Grace        time.Duration // life of an assigned chunk of a file that is not open; default 60 s
	OrderTimeout time.Duration // for a chunkserver to set a version or delete; default 5 s
	CopyTimeout  time.Duration // for a chunkserver to copy a chunk; default 5 min

	RepairRate    uint64 // bytes a second that copies read and write at one chunkserver; 0: unlimited
	RepairStreams int    // copies that one chunkserver takes part in at a time; default 4

	Memory         int64 // bytes that the process may use; it limits metadata, leases, calls and connections; 0: unknown
	MaxConnections int   // of clients, chunkservers and other masters; default 65,536

	// Dial connects to a chunkserver, to learn whether its process is gone, or to another master;
	// default: TCP.
	Dial func(ctx context.Context, address string) (net.Conn, error)

	CheckpointEvery time.Duration // default: the log's
	CheckpointBytes int64         // bytes of log; default: the log's
	SegmentBytes    int64         // of each log file; default: the log's
	RetainBytes     int64         // of log, for masters that lag; default: the log's
	AuditEvery      time.Duration // between comparisons of the masters' states, for each GiB of them; default 10 min

	Now func() time.Time // default: time.Now
	// RaftClock drives elections and heartbeats; default: the system's.
	RaftClock wal.Clock
	// WrapUnary and WrapStream let tests count, delay and fail calls. They see the errors of package
	// proto, and run after authorization. Either may be nil.
	WrapUnary  grpc.UnaryServerInterceptor
	WrapStream grpc.StreamServerInterceptor
}

func (c *Config) setDefaults() error {
	set := func(value *time.Duration, standard time.Duration) {
		if *value == 0 {
			*value = standard
		}
	}
	c.MaxConnections = cmp.Or(c.MaxConnections, 1<<16)
	if c.Memory > 0 {
		c.MaxConnections = min(c.MaxConnections, int(max(c.Memory/memoryPerConnection, minConnections)))
	}
	set(&c.SessionTimeout, 30*time.Second)
	c.LeaseTime = min(c.LeaseTime, c.SessionTimeout)
	set(&c.ReclaimTime, 24*time.Hour)
	set(&c.Heartbeat, 3*time.Second)
	set(&c.Report, 30*time.Second)
	set(&c.DeadAfter, 10*time.Second)
	set(&c.RepairEvery, time.Second)
	set(&c.SafeMode, 60*time.Second)
	set(&c.Quiet, 5*time.Second)
	set(&c.Grace, 60*time.Second)
	set(&c.OrderTimeout, 5*time.Second)
	set(&c.CopyTimeout, 5*time.Minute)
	set(&c.BackupEvery, time.Hour)
	set(&c.AuditEvery, 10*time.Minute)
	set(&c.CertificateLifetime, auth.DefaultLifetime)
	if c.BackupKeep == 0 {
		c.BackupKeep = 24
	}
	if c.InitialFeatureLevel == 0 {
		c.InitialFeatureLevel = proto.SupportedLevels().Max
	}
	if c.RepairStreams == 0 {
		c.RepairStreams = 4
	}
	if c.Dial == nil {
		c.Dial = dial.TCP
	}
	if c.FS == nil {
		c.FS = disk.OS
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	return c.check()
}

func (c *Config) check() error {
	invalid := func(what string) error { return proto.E(proto.Invalid, "start master", c.Dir, what) }
	switch {
	case c.Dir == "":
		return invalid("a directory for the log and checkpoints is required")
	case c.ChunkSize != 0 && !proto.ValidChunkSize(c.ChunkSize):
		return invalid("the chunk size must be a power of two from 1MiB to 1GiB")
	case c.Replicas > health.MaxReplicas:
		return invalid("a chunk has at most 8 replicas")
	case c.Replicas != 0 && c.MinReplicas > c.Replicas:
		return invalid("min-replicas must not exceed replicas")
	case c.LeaseTime != 0 && c.LeaseTime < 100*time.Millisecond:
		return invalid("the lease time must be 100ms or more, or 0 for no leases")
	case c.BackupEvery < time.Second || c.BackupKeep < 1:
		return invalid("backup-every must be at least 1s and backup-keep at least 1")
	case c.AuditEvery < 0 || c.RetainBytes < 0:
		return invalid("the audit interval and the retained log must not be negative")
	case (c.Join != "" || c.Advertise != "") && membership.CheckAddress(c.Advertise) != nil:
		return membership.CheckAddress(c.Advertise)
	case c.CertificateLifetime < 4*time.Second || c.CertificateLifetime > security.MaxLifetime:
		return invalid("certificate-lifetime must be from 4s to 366 days")
	case c.ReclaimTime < 0:
		return invalid("reclaim-time must not be negative")
	case c.RepairStreams < 0 || c.RepairDelay < 0:
		return invalid("repair-streams and repair-delay must not be negative")
	case c.SessionTimeout < time.Second || c.DeadAfter < c.Heartbeat || c.Heartbeat < 10*time.Millisecond:
		return invalid("the session timeout must be at least 1s, the heartbeat at least 10ms, and dead-after at least one heartbeat")
	}
	return nil
}

// checkAgainst refuses cluster properties that differ from the stored ones.
func (c *Config) checkAgainst(stored state.Config) error {
	refuse := func(flag string, given, has any) error {
		return proto.E(proto.Invalid, "start master", c.Dir, fmt.Sprintf(
			"this cluster was created with --%s %v, not %v; omit the flag, or use another directory for a new cluster", flag, has, given))
	}
	switch {
	case c.ChunkSize != 0 && c.ChunkSize != stored.ChunkSize:
		return refuse("chunk-size", c.ChunkSize, stored.ChunkSize)
	case c.Replicas != 0 && c.Replicas != stored.Replicas:
		return refuse("replicas", c.Replicas, stored.Replicas)
	case c.MinReplicas != 0 && c.MinReplicas != stored.MinReplicas:
		return refuse("min-replicas", c.MinReplicas, stored.MinReplicas)
	}
	return nil
}
