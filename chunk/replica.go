package chunk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// replica is one chunk's file. There is one in memory for every chunk, so it is kept within 96
// bytes; what it needs only while in use is in activity.go.
type replica struct {
	store   *Store
	id      proto.ChunkID
	lost    atomic.Pointer[lostCause] // nil: not lost
	corrupt corruption

	mu          sync.RWMutex // protects all below
	flags       uint32       // as in the footer on disk
	folder      *folder
	version     proto.Version
	length      int64 // bytes
	state       replicaState
	unclean     bool // it was in a period when its chunkserver died, and the master has not settled it
	gaps        bool // unclean, and something that it acknowledged may be missing; put into the footer
	inherited   bool // clients from before a restore may know this version: see fenceInherited
	unconfirmed bool // it was loaded from the index, and its footer has not been read yet
	compact     bool // its file has format 2; false while unconfirmed
	indexing    indexState
	*activity
}

func (r *replica) name() uuid.UUID { return r.store.membership.Load().cluster.ChunkUUID(r.id) }

type lostCause struct{ error }

// replicaState is where a replica is in its life.
type replicaState uint8

const (
	absent replicaState = iota // being made: has no name yet
	whole                      // has its name
	gone                       // not in the index any more: look again
)

// path of the replica's file.
func (r *replica) path() string {
	if r.draft != "" {
		return r.draft
	}
	return r.folder.chunkPath(r.id, r.name())
}

func (r *replica) layout() layout { return r.store.layout() }

func (r *replica) subject() string {
	return fmt.Sprintf("chunk %v version %d in %s", r.id, r.version, r.folder.path)
}

func (r *replica) fail(kind proto.Kind, op, detail string, cause error) error {
	return &proto.Error{Kind: kind, Op: op, Subject: r.subject(), Detail: detail, Err: cause}
}

// exists tells whether there is a replica that can be used for anything. Needs mu.
func (r *replica) exists(op string) error {
	switch {
	case r.state != whole:
		return proto.E(proto.NoReplica, op, fmt.Sprintf("chunk %v", r.id), "")
	case r.lost.Load() != nil:
		return r.fail(proto.DataCorrupt, op, "replica is lost", r.lost.Load().error)
	}
	return nil
}

// check tells whether a request for version v may use the replica. Needs mu.
func (r *replica) check(op string, v proto.Version) error {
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

// serves is check for the data plane. An unclean replica may lack what it has
// acknowledged, for a power cut takes what was not synced: it serves nobody until the
// master has said that its bytes stand, or has replaced it (G1, G3).
func (r *replica) serves(op string, v proto.Version) error {
	if err := r.check(op, v); err != nil || !r.unclean {
		return err
	}
	return r.fail(proto.NoReplica, op, "replica is unclean: it was being written when its chunkserver crashed", nil)
}

// lose gives the replica up: nothing of it is read again. Needs mu.
func (r *replica) lose(cause error) error {
	if r.lost.CompareAndSwap(nil, &lostCause{cause}) {
		r.store.log.Error("replica is lost", "chunk", r.id, "version", r.version, "dir", r.folder.path, "error", cause)
		r.folder.distrust()
		r.revokeBad()
		r.store.changes.note(r.id, true)
	}
	return r.fail(proto.DataCorrupt, "use", "replica is lost", cause)
}

// damagedBlock reports a block that is not what was written (L13). Needs mu.
func (r *replica) damagedBlock(block int64, cause error) {
	if r.corrupt.note(block) {
		r.store.counters.corrupt.Add(1)
		r.folder.damage.add(r.id, block)
		r.revokeBad()
		r.store.log.Error("replica is corrupt", "chunk", r.id, "version", r.version, "dir", r.folder.path, "block", block, "error", cause)
		r.store.changes.note(r.id, true)
	}
}

// openFile opens the replica's file, with the offsets of format 1. Needs mu.
func (r *replica) openFile(flags int) (disk.File, error) {
	file, err := r.openRaw(flags)
	if err != nil {
		return nil, err
	}
	return r.view(file), nil
}

// openRaw opens the replica's file as it is. One that is not there is a lost replica, and no fault
// of the disk. Needs mu.
func (r *replica) openRaw(flags int) (disk.File, error) {
	file, err := r.folder.openFile(r.path(), flags)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, r.lose(damaged("file %s is missing", r.path()))
	}
	if err != nil {
		return nil, r.folder.failed("open", r.subject(), err)
	}
	return file, nil
}

// open makes file and table available, and checks that the footer is still the
// one in memory. Needs mu for writing.
func (r *replica) open() error {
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
	if err != nil {
		return err
	}
	t, err := r.readTable(file)
	if err != nil {
		_ = file.Close() // nothing was written
		return err
	}
	r.activate()
	r.file, r.table = file, t
	r.store.cache.add(r)
	return nil
}

func (r *replica) readTable(file disk.File) (table, error) {
	l := r.layout()
	raw := make([]byte, footerPageSize+blocksOf(r.length)*entrySize)
	if n, err := file.ReadAt(raw, l.footerAt()); n < len(raw) {
		return nil, r.loseUnlessShortage(r.folder.failed("read footer of", r.subject(), err))
	}
	f, err := decodeFooter(raw[:footerPageSize], r.compact)
	if err != nil {
		return nil, r.lose(err)
	}
	if f.chunk != r.name() || f.version != r.version || f.length != r.length || layout(f.capacity) != l {
		return nil, r.lose(damaged("footer changed to chunk %v, version %d, length %d", f.chunk, f.version, f.length))
	}
	return decodeEntries(raw[footerPageSize:]), nil
}

// pin keeps the file open while it is used without mu. Needs mu, and an open file.
func (r *replica) pin() disk.File {
	r.pins.Add(1)
	return r.file
}

// unpin ends a pin. Needs mu for writing.
func (r *replica) unpin() {
	pins := r.pins.Add(-1)
	r.closeReplaced()
	if pins == 0 && r.state == gone {
		r.close()
	}
}

// close lets go of file and table. Needs mu for writing, no pins, and not stale.
func (r *replica) close() {
	if r.file == nil {
		return
	}
	if err := r.file.Close(); err != nil {
		r.store.log.Warn("cannot close a chunk file", "chunk", r.id, "error", err)
	}
	r.file, r.table = nil, nil
	r.store.cache.charge(r)
	r.deactivate()
}

// writeFooter brings the footer on disk up to date with version and length and
// the flags given. Needs mu for writing, and an open file.
func (r *replica) writeFooter(flags uint32) error {
	if r.state == whole {
		r.reindex()
		if err := r.folder.index.await(r.id); err != nil {
			return err
		}
	}
	s := getScratch()
	defer s.release()
	if _, err := r.file.WriteAt(r.footer(s, flags), r.layout().footerAt()); err != nil {
		r.unindex() // what the footer says now is unknown
		return r.folder.failed("write footer of", r.subject(), err)
	}
	r.flags = flags
	return nil
}

// footer is what the footer's page is to be.
func (r *replica) footer(s *scratch, flags uint32) []byte {
	f := footer{flags: flags, chunk: r.name(), version: r.version, length: r.length, capacity: int64(r.layout()), compact: r.compact}
	return f.encode(s.footer[:])
}

// harden makes the footer, as it was written, durable, and not what else was written. Needs mu
// for writing, and an open file.
func (r *replica) harden() error {
	s := getScratch()
	defer s.release()
	if err := r.gate().writeSynced(r.file, r.footer(s, r.flags), r.layout().footerAt()); err != nil {
		return r.lose(r.folder.failed("sync", r.subject(), err)) // L9
	}
	return nil
}

// ownFlags are the flags to write beside flagWriting.
func (r *replica) ownFlags() uint32 {
	if r.gaps {
		return flagUnclean
	}
	return 0
}

// beginPeriod sets "being written" before the first write of a period, durably
// where the replica was synced before (doc.go, 3). Needs mu for writing.
func (r *replica) beginPeriod() error {
	if err := r.folder.saved(); err != nil || r.flags&flagWriting != 0 {
		return err
	}
	if err := r.writeFooter(r.ownFlags() | flagWriting); err != nil {
		return err
	}
	if r.state == whole {
		if err := r.syncLocked(); err != nil {
			return err
		}
	}
	r.store.dirty.add(r)
	return nil
}
