package replica

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// Replica is one chunk's file. There is one in memory for every chunk, so it is kept within 96
// bytes; what it needs only while in use is in activity.go. Exported methods take the lock
// themselves.
type Replica struct {
	set     *Set
	id      proto.ChunkID
	lost    atomic.Pointer[lostCause] // nil: not lost
	corrupt corruption

	mu          sync.RWMutex // protects all below; writers use wlock
	flags       uint32       // as in the footer on disk
	volume      *Volume
	version     proto.Version
	length      int64 // bytes
	state       lifeState
	unclean     bool  // it may differ from other replicas of its version; see doc.go
	incomplete  bool  // unclean, and may lack acknowledged writes; stored in the footer
	doubt       Doubt // a copy is incomplete, and may lack synced writes too; also see unverified.go
	inherited   bool  // clients from before a restore may know this version: see FenceInherited
	unconfirmed bool  // it was loaded from the index, and its footer has not been read yet

	compact  chunkfile.Compact // 0 while unconfirmed
	indexing indexState
	*activity
}

// ID returns the chunk's id.
func (r *Replica) ID() proto.ChunkID { return r.id }

// UUID returns the chunk's name in the data plane and on disk.
func (r *Replica) UUID() uuid.UUID { return r.set.identity.ChunkUUID(r.id) }

type lostCause struct{ error }

// lifeState is the stage of a replica's life.
type lifeState uint8

const (
	absent  lifeState = iota // being created: has no name yet
	present                  // has its name
	gone                     // no longer in the map: look the chunk up again
)

// path returns the path of the replica's file.
func (r *Replica) path() string {
	if r.temp != "" {
		return r.temp
	}
	return r.volume.ChunkPath(r.id, r.UUID())
}

func (r *Replica) layout() chunkfile.Layout { return r.set.identity.Layout() }

func (r *Replica) subject() string {
	return fmt.Sprintf("chunk %v version %d in %s", r.id, r.version, r.volume.Path())
}

func (r *Replica) fail(kind proto.Kind, op, detail string, cause error) error {
	return &proto.Error{Kind: kind, Op: op, Subject: r.subject(), Detail: detail, Err: cause}
}

// exists returns an error unless the replica has its name and is not lost. Needs mu.
func (r *Replica) exists(op string) error {
	switch {
	case r.state != present:
		return proto.E(proto.NoReplica, op, fmt.Sprintf("chunk %v", r.id), "")
	case r.lost.Load() != nil:
		return r.fail(proto.DataCorrupt, op, "replica is lost", r.lost.Load().error)
	}
	return nil
}

// check returns an error unless a request for version v may use the replica. Needs mu.
func (r *Replica) check(op string, v proto.Version) error {
	switch err := r.exists(op); {
	case err != nil:
		return err
	case r.fence > v:
		return r.fail(proto.WrongVersion, op, fmt.Sprintf("requested version %d, but the replica is fenced at %d", v, r.fence), nil)
	case r.version != v:
		return r.fail(proto.WrongVersion, op, fmt.Sprintf("requested version %d, but the replica has %d", v, r.version), nil)
	}
	return nil
}

// serves is check for the data plane. An unclean replica may lack acknowledged writes, because a
// power loss drops what was not synced. It serves no request until the master has declared it
// authoritative or replaced it (G1, G3).
func (r *Replica) serves(op string, v proto.Version) error {
	if err := r.check(op, v); err != nil || !r.unclean {
		return err
	}
	if r.doubt.isUnverified() {
		return r.fail(proto.NoReplica, op, "replica is unverified: its disk has lost power, or has gone back to an image", nil)
	}
	return r.fail(proto.NoReplica, op, "replica is unclean: it was being written when its chunkserver crashed", nil)
}

// lose gives the replica up, so that nothing is read from it again. Needs mu.
func (r *Replica) lose(cause error) error {
	if r.lost.CompareAndSwap(nil, &lostCause{cause}) {
		r.set.log.Error("replica is lost", "chunk", r.id, "version", r.version, "dir", r.volume.Path(), "error", cause)
		if r.file != nil {
			r.file.SetMark(false) // unlike Distrust, this needs no working disk
		}
		r.volume.Distrust()
		r.revokeBad()
		r.set.changes.Note(r.id, true)
	}
	return r.fail(proto.DataCorrupt, "use", "replica is lost", cause)
}

// damagedBlock reports a block that cannot be read as it was written (L13). Needs mu.
func (r *Replica) damagedBlock(block int64, cause error) {
	if r.corrupt.note(block) {
		r.set.corrupted.Add(1)
		r.volume.damage.add(r.id, block)
		r.revokeBad()
		r.set.log.Error("replica is corrupt", "chunk", r.id, "version", r.version, "dir", r.volume.Path(), "block", block, "error", cause)
		r.set.changes.Note(r.id, true)
	}
}

// openFile opens the replica's file, with the offsets of format 1. Needs mu.
func (r *Replica) openFile(flags int) (disk.File, error) {
	file, err := r.openRaw(flags)
	if err != nil {
		return nil, err
	}
	return r.view(file), nil
}

// openRaw opens the replica's file without translating offsets. A missing file means a lost
// replica, not a failed disk. Needs mu.
func (r *Replica) openRaw(flags int) (disk.File, error) {
	file, err := r.volume.OpenFile(r.path(), flags)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, r.lose(chunkfile.Damaged("file %s is missing", r.path()))
	}
	if err != nil {
		return nil, r.volume.Failed("open", r.subject(), err)
	}
	return file, nil
}

// open opens the file and loads the checksum table, after checking that the footer still matches
// memory. Needs mu for writing.
func (r *Replica) open() error {
	if r.file != nil {
		return nil
	}
	if changed, err := r.confirm(); err != nil {
		return err
	} else if changed { // the caller has checked the request against the entry
		return r.fail(proto.NoReplica, "open", "replica is unclean: its file was changed externally", nil)
	}
	if r.torn {
		if err := r.inspect(); err != nil {
			return r.loseUnlessShortage(err)
		}
	}
	file, err := r.openFile(os.O_RDWR)
	if errors.Is(err, syscall.EROFS) { // the disk has failed, but this may be the last replica
		file, err = r.openFile(os.O_RDONLY)
	}
	if err != nil {
		return err
	}
	t, footer, err := r.readTable(file)
	if err == nil {
		err = historyOf(r).adoptHistory(footer, file)
	}
	if err != nil {
		_ = file.Close() // nothing was written
		return err
	}
	if r.withheld != nil {
		t = r.withheld
	}
	file.SetMark(true) // it was synced when it was closed, or has been recovered
	r.activate()
	r.file, r.table, r.proof.written, r.count = file, t, footer.Proof, writeCount{footer.Version, footer.Writes}
	r.set.cache.add(r)
	return nil
}

func (r *Replica) readTable(file disk.File) (_ chunkfile.ChecksumTable, none chunkfile.Footer, _ error) {
	l := r.layout()
	raw := make([]byte, chunkfile.FooterPageSize+chunkfile.BlocksOf(r.length)*chunkfile.EntrySize)
	if n, err := file.ReadAt(raw, l.FooterAt()); n < len(raw) {
		return nil, none, r.loseUnlessShortage(r.volume.Failed("read footer of", r.subject(), err))
	}
	f, err := chunkfile.DecodeFooter(raw[:chunkfile.FooterPageSize], r.compact)
	if err != nil {
		return nil, none, r.lose(err)
	}
	if !f.Names(r.UUID()) || f.Version != r.version || f.Length != r.length || chunkfile.Layout(f.Capacity) != l {
		return nil, none, r.lose(chunkfile.Damaged("footer changed to chunk %v, version %d, length %d", f.Chunk, f.Version, f.Length))
	}
	return chunkfile.DecodeEntries(raw[chunkfile.FooterPageSize:]), f, nil
}

// pin keeps the file open while it is used without mu. Needs mu, and an open file.
func (a *activity) pin() disk.File {
	a.pins.Add(1)
	return a.file
}

// unpin releases a pin. Needs mu for writing.
func (r *Replica) unpin() {
	pins := r.pins.Add(-1)
	r.closeReplaced(r.volume)
	if pins == 0 && r.state == gone {
		r.close()
	}
}

// close closes the file and frees the table. Needs mu for writing, no pins, and a replica that is
// not stale.
func (r *Replica) close() {
	if r.file == nil {
		return
	}
	if err := r.file.Close(); err != nil {
		r.set.log.Warn("cannot close a chunk file", "chunk", r.id, "error", err)
	}
	if r.withheld != nil {
		r.withheld = r.table
	}
	r.file, r.table = nil, nil
	r.setUnsyncedBytes(0)
	r.set.cache.charge(r)
	r.deactivate()
}

// writeFooter writes the footer with the current version and length and the given flags. Needs mu
// for writing, and an open file.
func (r *Replica) writeFooter(flags uint32) error {
	if r.flags&chunkfile.FlagWriting == 0 || r.length < r.proof.durable {
		r.proof.durable = r.length
	}
	return r.putFooter(flags, proverOf(r).nextProof(flags, eagerProof))
}

// putFooter is writeFooter with a given proof.
func (r *Replica) putFooter(flags uint32, proof chunkfile.Proof) error {
	r.checkFooter(flags)
	r.mark = 0
	if r.state == present {
		r.reindex()
		if err := r.volume.index.Await(r.id); err != nil {
			return err
		}
	}
	s := getScratch()
	defer s.release()
	if _, err := r.file.WriteAt(r.footer(s, flags, proof), r.layout().FooterAt()); err != nil {
		r.unindex() // what the footer says now is unknown
		return r.volume.Failed("write footer of", r.subject(), err)
	}
	r.flags, r.proof.written = flags, proof
	return nil
}

// footer encodes the replica's footer into s.
func (r *Replica) footer(s *scratch, flags uint32, proof chunkfile.Proof) []byte {
	f := chunkfile.Footer{Flags: flags, Chunk: r.UUID(), Version: r.version, Length: r.length, Capacity: int64(r.layout()), Compact: r.compact, Proof: proof}
	f.Writes, f.History = r.counted(), r.history
	copy(s.footer[chunkfile.FooterUsed:], r.tag[:])
	return f.Encode(s.footer[:])
}

// syncFooter makes the footer durable, but no other writes. Needs mu for writing, and an open file.
func (r *Replica) syncFooter() error {
	s := getScratch()
	defer s.release()
	if err := r.gate().WriteSynced(r.file, r.footer(s, r.flags, r.proof.written), r.layout().FooterAt()); err != nil {
		return r.lose(r.volume.Failed("sync", r.subject(), err)) // L9
	}
	return nil
}

// ownFlags returns the footer flags other than FlagWriting.
func (r *Replica) ownFlags() uint32 {
	flags := r.flags & chunkfile.FlagsOfPage
	if r.incomplete {
		flags |= r.uncleanFlags()
	}
	return flags
}

// beginInterval sets the flag "being written" before the first write of a dirty interval, durably
// if the replica was synced before (invariant 3). Needs mu for writing.
func (r *Replica) beginInterval() error {
	if err := r.volume.Saved(); err != nil || r.flags&chunkfile.FlagWriting != 0 {
		return err
	}
	if err := r.writeFooter(r.ownFlags() | chunkfile.FlagWriting); err != nil {
		return err
	}
	if r.state == present {
		if err := r.syncLocked(); err != nil {
			return err
		}
	}
	r.set.dirty.add(r)
	return nil
}

// IsLost reports whether the replica was given up.
func (r *Replica) IsLost() bool { return r.lost.Load() != nil }

// IsCorrupt reports whether a block of the replica is known to be damaged.
func (r *Replica) IsCorrupt() bool { return r.corrupt.Load() }

// knownBad reports whether the replica is reported as corrupt.
func (r *Replica) knownBad() bool { return r.corrupt.Load() || r.lost.Load() != nil }

// loseUnlessShortage gives the replica up if err is evidence against it. Needs mu.
func (r *Replica) loseUnlessShortage(err error) error {
	if datadir.IsShortage(err) {
		return err
	}
	return r.lose(err)
}

// Location says where a replica's file was at one moment.
type Location struct {
	Volume  *Volume
	Path    string
	Version proto.Version
	Present bool // the file has its final name, and was neither deleted nor replaced
}

// Locate returns where the replica's file is now.
func (r *Replica) Locate() Location {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if r.volume == nil { // its creation found no volume
		return Location{Version: r.version}
	}
	return Location{r.volume, r.path(), r.version, r.state == present}
}

// view returns the replica's raw file with the offsets of format 1. Needs mu.
func (r *Replica) view(file disk.File) disk.File {
	if r.compact != 0 {
		return r.layout().CompactView(file, r.compact)
	}
	return file
}
