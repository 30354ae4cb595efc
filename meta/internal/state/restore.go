package state

import (
	"encoding/binary"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
)

// LastRestore returns the zero value if the cluster was never restored.
func (s *State) LastRestore() Restore { return s.restore }

// sessionsPerStart spaces the session ids of restores, whose epochs count milliseconds.
const sessionsPerStart = 1 << 10

// Restore records the latest restore from a backup, and is the command that does so. It needs
// feature level 3. Invalid: the epoch or the generation would decrease, or the epoch has not begun.
type Restore struct {
	// Epoch is above all epochs of the history that was given up. 0: never restored.
	Epoch proto.Epoch
	// Generation is the lowest generation of new inodes and chunks. It keeps their ids apart from
	// those that were issued after the backup.
	Generation uint32
	// Pending means that chunkservers have yet to report what they hold.
	Pending bool
}

func (*Restore) Op() Op                     { return OpRestore }
func (c *Restore) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *Restore) effects() Effects         { return Effects{Restores: true} }

func (c *Restore) fields(f codec) codec {
	return f.epoch(&c.Epoch).u32(&c.Generation).flag(&c.Pending)
}

func (c *Restore) apply(s *State) Result {
	if c.Epoch == 0 || c.Epoch < s.restore.Epoch || c.Epoch > s.config.Epoch ||
		c.Generation < s.restore.Generation || c.Generation == retired {
		return Result{Kind: proto.Invalid}
	}
	var r Result
	if c.Epoch > s.restore.Epoch {
		if s.level >= 10 {
			s.snapshots.skipIDs()
		}
		s.skipFences()
		if s.level >= 12 {
			s.tags.noteRestore(s.restore)
		}
		ChangesOf(s).setCutoff()
		s.mirrors.markRestored()
		r.Freed = rewriter{&s.tables}.endAllRewrites()
		s.unsynced.files, s.unsynced.chunks = nil, 0 // it may have been synced after the backup
		s.cacheEpoch = 0                             // change counters will repeat
	}
	s.restore = *c
	s.sessions.last = max(s.sessions.last, proto.SessionID(c.Epoch.Start()*sessionsPerStart))
	return r
}

// unknownInstance stands for the chunkserver that has an id. No random UUID has this form.
func unknownInstance(id uint32) (instance uuid.UUID) {
	binary.BigEndian.PutUint32(instance[12:], id)
	return instance
}

// RestoreNode gives its id back to a chunkserver that joined after the backup. Unknown ids below it
// are held for the chunkservers that have them. Exists: the id or the instance belongs to another.
type RestoreNode struct {
	Node     proto.NodeID
	Instance uuid.UUID
	Address  string
}

func (*RestoreNode) Op() Op                     { return OpRestoreNode }
func (c *RestoreNode) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *RestoreNode) fields(f codec) codec {
	return f.node(&c.Node).uuid(&c.Instance).text(&c.Address)
}

func (c *RestoreNode) apply(s *State) Result {
	id := uint32(c.Node)
	if s.restore.Epoch == 0 || id == 0 || id > MaxNodes || c.Instance.Version() == 0 || len(c.Address) > MaxAddress {
		return Result{Kind: proto.Invalid}
	}
	for i := uint32(1); i < s.nodes.length; i++ {
		if has := s.nodes.get(i).instance; has == c.Instance || i == id && has != unknownInstance(i) {
			return Result{Kind: proto.Exists}
		}
	}
	for s.nodes.length <= id {
		s.addNode(unknownInstance(s.nodes.length), nil)
	}
	n := s.nodes.mut(id)
	s.arena.freeBlob(n.address)
	n.instance, n.address = c.Instance, s.arena.newBlob([]byte(c.Address))
	return Result{Node: c.Node}
}

// HighestGeneration returns the highest generation of any inode or chunk slot that can be used
// again. It visits every slot.
func (s *State) HighestGeneration() uint32 {
	highest := s.restore.Generation
	note := func(generation uint32) {
		if generation != retired {
			highest = max(highest, generation)
		}
	}
	for slot := uint32(1); slot < s.inodes.length; slot = s.inodes.next(slot) {
		note(s.inodes.get(slot).generation)
	}
	for slot := uint32(1); slot < s.chunks.length; slot = s.chunks.next(slot) {
		note(s.chunks.get(slot).generation)
	}
	return highest
}

func (w *checkpointWriter) restore(t *tables) {
	w.begin(sectionRestore)
	if t.restore.Epoch != 0 {
		w.put = t.restore.Encode(w.put)
	}
}

func (l *loader) loadRestore() {
	c := loadCommand[Restore](l)
	l.check(l.restore.Epoch == 0 && l.execute(c).Kind == proto.OK, "a restore out of range")
}
