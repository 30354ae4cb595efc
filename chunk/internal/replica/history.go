package replica

import (
	"context"
	"os"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// From feature level 17, a replica's footer says when clients and trims last changed it (package
// changes). An overwrite is in the footer before it is in the data, and the next sync covers both, so
// the history costs no flush. Copies and resyncs are no changes: they pass the history on. A shard
// has that of its chunk.

// HistoryFunc returns the history of the source of a copy.
type HistoryFunc func(context.Context) (changes.History, error)

type historyKey struct{}

// WithHistory returns a context in which every kind of copy and resync takes over a history.
func WithHistory(ctx context.Context, of HistoryFunc) context.Context {
	return context.WithValue(ctx, historyKey{}, of)
}

func historyIn(ctx context.Context) (changes.History, error) {
	if of, ok := ctx.Value(historyKey{}).(HistoryFunc); ok {
		return of(ctx)
	}
	return changes.History{}, nil
}

// Known returns a HistoryFunc for a history that no longer changes.
func Known(h changes.History) HistoryFunc {
	return func(context.Context) (changes.History, error) { return h, nil }
}

// historian keeps the history of a replica.
type historian struct{ *Replica }

func historyOf(r *Replica) historian { return historian{r} }

// adoptHistory keeps what later footers must repeat. Needs mu for writing.
func (r historian) adoptHistory(f chunkfile.Footer, file disk.File) error {
	if f.Flags&chunkfile.FlagTagged == 0 && f.History == (changes.History{}) {
		return nil
	}
	r.activate()
	if r.history = f.History; f.Flags&chunkfile.FlagTagged == 0 {
		return nil
	}
	if n, err := file.ReadAt(r.tag[:], r.layout().TagAt()); n < len(r.tag) {
		return r.volume.Failed("read tag of", r.subject(), err)
	}
	return nil
}

// noteCreation needs mu for writing.
func (r historian) noteCreation(now changes.Stamp) {
	if !r.version.OfShard() {
		r.history = changes.Created(now)
	}
}

// noteWrite precedes a client's write of n bytes at off, and its dirty interval. Needs mu for writing.
func (r historian) noteWrite(now changes.Stamp, off, n uint64) error {
	return r.noteChange(now, int64(off), int64(off+n), r.set.identity.Clock().LastBackup())
}

// modifyRange is modify for a client's write.
func (r historian) modifyRange(now changes.Stamp, off, n uint64, write func(*Replica) error) error {
	if err := r.noteWrite(now, off, n); err != nil {
		return err
	}
	return r.modify(func() error { return write(r.Replica) })
}

// noteChange passes past on to changes.History.Overwrite.
func (r historian) noteChange(now changes.Stamp, off, end int64, past changes.Stamp) error {
	if now == 0 || off == end || r.version.OfShard() {
		return nil
	}
	if err := r.open(); err != nil {
		return err
	}
	before := r.history
	if end > r.length {
		r.history.Extend(now) // stored with the length
	}
	if off >= r.length {
		return nil
	}
	r.history.Overwrite(now, uint32(off), past)
	if r.history == before || r.flags&chunkfile.FlagWriting == 0 { // the interval begins with a footer
		return nil
	}
	return r.storeHistory(before)
}

// storeHistory writes the footer, or else goes back to the history that it has. Needs mu for writing,
// and an open file.
func (r historian) storeHistory(stored changes.History) error {
	err := r.writeFooter(r.flags)
	if err != nil {
		r.history = stored
	}
	return err
}

// mergeHistory leaves the sync to the caller. Needs mu for writing.
func (r historian) mergeHistory(other changes.History) error {
	if err := r.open(); err != nil {
		return err
	}
	before := r.history
	if r.history = before.Merge(other); r.history == before {
		return nil
	}
	return r.storeHistory(before)
}

// inheritHistory precedes the writes of a resync.
func (r historian) inheritHistory(ctx context.Context) error {
	h, err := historyIn(ctx)
	if err != nil || h == (changes.History{}) {
		return err
	}
	r.wlock()
	defer r.wunlock()
	if err := r.exists("resync"); err != nil {
		return err
	}
	return r.mergeHistory(h)
}

// ExchangeHistory returns the history of a replica that a copy at version v may read. A shard first
// takes over add, which its next sync makes durable.
func (s *Set) ExchangeHistory(id proto.ChunkID, v proto.Version, add changes.History) (changes.History, error) {
	r, err := s.lockForWrite("read history", id, v, false)
	if err != nil {
		return changes.History{}, err
	}
	defer r.wunlock()
	if err = r.servesOrTestifies("read history", v); err == nil {
		err = r.open()
	}
	if err == nil && add != (changes.History{}) && v.OfShard() {
		err = r.modify(func() error { return historyOf(r).mergeHistory(add) })
	}
	return r.history, err
}

// History reads the history of a replica, which may be nil or unclean.
func (r *Replica) History() (changes.History, error) {
	if r == nil {
		return changes.History{}, nil
	}
	r = r.rlock()
	defer r.mu.RUnlock()
	if err := r.exists("read history"); err != nil || r.file != nil {
		return r.history, err
	}
	if err := r.volume.Responsive(); err != nil {
		return changes.History{}, err
	}
	file, err := r.openRaw(os.O_RDONLY)
	if err != nil {
		return changes.History{}, err
	}
	defer file.Close() // it is only read
	f, err := r.readFooter(file)
	return f.History, err
}
