package identity

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/internal/superblock"
	"github.com/distrifs/distrifs/proto"
)

// Membership is the chunkserver's place in its cluster.
type Membership struct {
	Cluster proto.ClusterID
	Node    proto.NodeID
	Layout  chunkfile.Layout
	Epoch   proto.Epoch
}

// Membership returns the server's place in its cluster, or nil if it has joined none yet. The
// caller must not change it.
func (s *Identity) Membership() *Membership { return s.membership.Load() }

// Layout returns the geometry of chunk files. The server must have joined a cluster.
func (s *Identity) Layout() chunkfile.Layout { return s.membership.Load().Layout }

// Node returns the server's node id, or 0 until it has joined a cluster.
func (s *Identity) Node() proto.NodeID {
	if m := s.membership.Load(); m != nil {
		return m.Node
	}
	return 0
}

// ChunkID returns the id of a chunk of this cluster. op names the request for the error.
func (s *Identity) ChunkID(op string, chunk uuid.UUID) (proto.ChunkID, error) {
	m := s.membership.Load()
	if m == nil {
		return 0, proto.E(proto.Unavailable, op, chunk.String(), "this chunkserver has not joined a cluster yet")
	}
	id, ok := m.Cluster.ChunkOf(chunk)
	if !ok {
		return 0, proto.E(proto.WrongCluster, op, chunk.String(), "this chunkserver belongs to cluster "+m.Cluster.String())
	}
	return id, nil
}

// ChunkUUID returns the name of a chunk. The server must have joined a cluster.
func (s *Identity) ChunkUUID(id proto.ChunkID) uuid.UUID {
	return s.membership.Load().Cluster.ChunkUUID(id)
}

// Join durably applies the master's reply to a registration. A server that has no membership takes
// this one; otherwise the two must agree.
//
// Errors: WrongCluster, OldEpoch, Invalid, IO.
func (s *Identity) Join(cluster proto.ClusterID, node proto.NodeID, chunkSize uint64, epoch proto.Epoch) error {
	s.joining.Lock()
	defer s.joining.Unlock()
	m := s.membership.Load()
	switch {
	case cluster == proto.ClusterID{} || node == 0 || !proto.ValidChunkSize(chunkSize):
		return proto.E(proto.Invalid, "join", "cluster "+cluster.String(), fmt.Sprintf("the master sent an invalid node ID %d or chunk size %d", node, chunkSize))
	case m != nil && m.Cluster != cluster:
		return proto.E(proto.WrongCluster, "register", "with the master of cluster "+cluster.String(), fmt.Sprintf("the data directories belong to cluster %v; check --master, or keep them and give this chunkserver new directories", m.Cluster))
	case m != nil && (m.Node != node || m.Layout != chunkfile.Layout(chunkSize)):
		return proto.E(proto.Invalid, "register", "with cluster "+cluster.String(), fmt.Sprintf("the master sent node ID %d and chunk size %d, but the data directories have %d and %d", node, chunkSize, m.Node, m.Layout))
	case m != nil && epoch < m.Epoch:
		return oldEpoch(epoch, m.Epoch)
	}
	return s.saveMembership(&Membership{cluster, node, chunkfile.Layout(chunkSize), epoch})
}

// AcceptEpoch refuses the epoch of a superseded master, and durably records a newer one.
func (s *Identity) AcceptEpoch(epoch proto.Epoch) error {
	if m := s.membership.Load(); m != nil && m.Epoch == epoch {
		return nil
	}
	s.joining.Lock()
	defer s.joining.Unlock()
	m := s.membership.Load()
	if m == nil {
		return proto.E(proto.Unavailable, "accept command from", "a master", "this chunkserver has not joined a cluster yet")
	}
	if epoch < m.Epoch {
		return oldEpoch(epoch, m.Epoch)
	}
	return s.saveMembership(&Membership{m.Cluster, m.Node, m.Layout, epoch})
}

func oldEpoch(epoch, highest proto.Epoch) error {
	return proto.E(proto.OldEpoch, "accept command from", fmt.Sprintf("a master of epoch %d", epoch), fmt.Sprintf("it was superseded by epoch %d", highest))
}

// slowDiskWait is how long a change of membership waits for further disks once one has saved it.
const slowDiskWait = 2 * time.Second

// saveMembership writes a membership to all directories and publishes it. A directory that fails
// leaves service, and one that hangs is not waited for long once another has succeeded. If every
// disk has failed, it is enough that this process knows the membership: no command can change
// anything on them, and what can still be read is needed all the more. Needs joining.
func (s *Identity) saveMembership(m *Membership) error {
	dirs := s.directories()
	results := make(chan error, len(dirs))
	anyResponds := slices.ContainsFunc(dirs, func(d *datadir.Dir) bool { return d.Responsive() == nil })
	for _, d := range dirs {
		result := results
		if err := d.CheckHang(); err != nil && anyResponds {
			results <- err
			result = make(chan error, 1) // it catches up when it responds
		}
		go func() { result <- saveMembershipIn(d, m, s.featureLevel()) }()
	}
	var errs []error
	var enough <-chan time.Time
	for range dirs {
		select {
		case err := <-results:
			if err != nil {
				errs = append(errs, err)
			} else if enough == nil {
				enough = time.After(slowDiskWait)
			}
		case <-enough:
			s.membership.Store(m)
			return nil
		}
	}
	if len(errs) == len(dirs) {
		works := slices.ContainsFunc(dirs, func(d *datadir.Dir) bool { return d.Writable() == nil })
		if works || s.membership.Load() == nil {
			return errors.Join(errs...)
		}
	}
	s.membership.Store(m)
	return nil
}

// saveMembershipIn writes a membership into a directory's superblock. It also selects the format
// that the feature level allows.
func saveMembershipIn(d *datadir.Dir, m *Membership, level proto.FeatureLevel) error {
	if err := d.Writable(); err != nil { // the path may now be an empty mount point
		return err
	}
	if err := d.UpdateSuperblock(func(sb *superblock.Superblock) { m.putInto(sb, level) }); err != nil {
		return d.Failed("write superblock", d.Path(), err)
	}
	return nil
}

func (m *Membership) putInto(sb *superblock.Superblock, level proto.FeatureLevel) {
	if level != 0 {
		sb.UseGroupedLayout()
		sb.Compact, sb.CopyFlags = true, true
	}
	sb.Cluster, sb.Node, sb.ChunkSize, sb.Epoch = superblock.ClusterText(m.Cluster), m.Node, int64(m.Layout), max(sb.Epoch, m.Epoch)
}
