package identity

import (
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto"
)

// Identity is what a chunkserver's data directories say about who it is.
type Identity struct {
	log      *slog.Logger
	dirs     atomic.Pointer[[]*datadir.Dir] // see dirs.go
	instance uuid.UUID

	// Once the store is open, only the goroutine that registers changes incarnation, and only
	// between sessions.
	incarnation uint64
	previous    uint64        // the incarnation before this start
	starts      []uint64      // see starts.go; constant once the store is open
	reused      bool          // the process began under the incarnation of the previous one
	written     atomic.Bool   // a replica changed since the incarnation last advanced
	stepping    chan struct{} // a lock, held while a new incarnation is written

	joining    sync.Mutex                 // serializes changes of membership; held across I/O
	membership atomic.Pointer[Membership] // nil: has joined no cluster yet
	level      atomic.Uint32              // the highest feature level that a master has stated; see level.go
	position   positionTracker
	clock      Clock
}

// New returns an identity without directories. Adopt gives it some.
func New(log *slog.Logger) *Identity { return &Identity{log: log, stepping: make(chan struct{}, 1)} }

// Instance returns the chunkserver's UUID, which all its directories share.
func (s *Identity) Instance() uuid.UUID { return s.instance }

// Adopt checks that the loaded directories belong to one chunkserver, and only then formats those
// that are new.
func (s *Identity) Adopt(dirs []*datadir.Dir) error {
	s.dirs.Store(&dirs)
	var fresh, known []*datadir.Dir
	for _, d := range dirs {
		if d.Superblock().Dir == uuid.Nil {
			fresh = append(fresh, d)
		} else {
			known = append(known, d)
		}
	}
	var err error
	if s.instance, err = recognize(known); err != nil {
		return err
	}
	for _, d := range fresh {
		if err := d.Format(s.instance); err != nil {
			return err
		}
	}
	return nil
}

// recognize checks that the formatted directories belong to one chunkserver, and returns its
// instance UUID (L15).
func recognize(known []*datadir.Dir) (uuid.UUID, error) {
	var first *datadir.Dir // one that has joined a cluster, if any has
	for _, d := range known {
		if first == nil || d.Superblock().Joined() && !first.Superblock().Joined() {
			first = d
		}
	}
	if first == nil {
		return uuid.New(), nil
	}
	for _, d := range known {
		sb, want := d.Superblock(), first.Superblock()
		twin := known[slices.IndexFunc(known, func(other *datadir.Dir) bool { return other.Superblock().Dir == sb.Dir })]
		switch {
		case twin != d:
			return uuid.Nil, proto.E(proto.InUse, "open data directory", d.Path(), fmt.Sprintf("it and %s are copies of the same directory; use only the newer one", twin.Path()))
		case sb.Joined() && sb.Cluster != want.Cluster:
			return uuid.Nil, proto.E(proto.WrongCluster, "open data directory", d.Path(), fmt.Sprintf("it belongs to cluster %v, but %s belongs to %v; run a separate chunkserver for each",
				proto.ClusterID(sb.Cluster), first.Path(), proto.ClusterID(want.Cluster)))
		case sb.Joined() && (sb.Node != want.Node || sb.Instance != want.Instance):
			return uuid.Nil, foreign(d, first)
		case sb.Joined() && sb.ChunkSize != want.ChunkSize:
			return uuid.Nil, proto.E(proto.Damaged, "open data directory", d.Path(), fmt.Sprintf("its chunk size is %d bytes, but that of %s is %d", sb.ChunkSize, first.Path(), want.ChunkSize))
		}
	}
	return first.Superblock().Instance, nil
}

// foreign explains how to use a directory of another chunkserver than own's. Either may be the new one.
func foreign(d, own *datadir.Dir) error {
	if own.IsDrained() && !d.IsDrained() {
		d, own = own, d
	}
	node := d.Superblock().Node
	why := fmt.Sprintf("it belongs to chunkserver %d, but %s belongs to chunkserver %d; run a separate chunkserver for each, "+
		"or erase it once 'distrifs status' shows chunkserver %[1]d as safe to remove", node, own.Path(), own.Superblock().Node)
	if d.IsDrained() {
		why = fmt.Sprintf("it was drained from chunkserver %d; first run: %s", node, printable.Words("distrifs-chunkd", "--format", "--dir", d.Path()))
	}
	return proto.E(proto.InUse, "open data directory", d.Path(), why)
}
