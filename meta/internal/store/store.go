package store

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/internal/clonetag"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/wal"
	"github.com/distrifs/distrifs/proto"
)

// Store is the log and the state that it produces. It is safe for concurrent use.
type Store struct {
	machine *machine
	log     *wal.Group
	lead    *wal.Leadership // nil: proposals go to whichever is current
}

// Open locks the directory and recovers the state. Its errors are those of wal.Open.
func Open(opts wal.Options) (*Store, error) {
	m := newMachine()
	opts.Replicated = true
	log, err := wal.Open(opts, m)
	if err != nil {
		return nil, err
	}
	return &Store{machine: m, log: log}, nil
}

// Lead waits until this master leads and the state is current. The result shares the state with s,
// but its proposals fail once that leadership has ended.
func (s *Store) Lead(ctx context.Context) (*Store, error) {
	lead, err := s.log.Lead(ctx)
	if err != nil {
		return nil, err
	}
	return &Store{s.machine, s.log, lead}, nil
}

// Leadership is nil unless s is a result of Lead.
func (s *Store) Leadership() *wal.Leadership { return s.lead }

// Group returns this master's member of the Raft group.
func (s *Store) Group() *wal.Group { return s.log }

type proposer interface {
	Propose(ctx context.Context, op uint8, data []byte) (any, error)
	Submit(ctx context.Context, op uint8, data []byte, then func(any, error)) error
}

func (s *Store) proposer() proposer {
	if s.lead != nil {
		return s.lead
	}
	return s.log
}

// Load returns the state in a master's directory without changing anything there. Its errors are
// those of wal.Replay.
func Load(fsys disk.FS, dir string) (*state.State, error) {
	m := newMachine()
	err := wal.Replay(wal.Options{FS: fsys, Dir: dir, Replicated: true}, m)
	return m.st, err
}

// Close applies what was proposed, takes a checkpoint and unlocks the directory.
func (s *Store) Close() error { return s.log.Close() }

// Status describes the log without waiting for the disk.
func (s *Store) Status() wal.Status { return s.log.Status() }

// Full reports whether the log's disk is full, so that only essential commands are accepted.
func (s *Store) Full() bool { return s.log.Status().Full != nil }

// Failed is closed when the log has failed permanently. Status gives the cause.
func (s *Store) Failed() <-chan struct{} { return s.log.Failed() }

// Observer keeps soft state in step with the log. It is called for every applied command, failed
// and repeated ones included, with the state locked for writing. st is the state after the
// command; before holds the chunks that it commits or gives another chain, as they were.
type Observer func(st *state.State, c state.Command, before []state.Chunk, r *state.Result)

// Observe replaces the observer; nil removes it. When Observe returns, the previous observer is
// not running and will not be called again.
func (s *Store) Observe(o Observer) {
	s.machine.mu.Lock()
	defer s.machine.mu.Unlock()
	if s.machine.observer = o; o == nil {
		state.OutlinesOf(s.machine.st).Watch(nil)
	}
}

// WatchChunks is state.Outlines.Watch. It lasts until the observer is removed. fn runs as an Observer.
func (s *Store) WatchChunks(fn func(slot uint32)) {
	s.machine.mu.Lock()
	defer s.machine.mu.Unlock()
	state.OutlinesOf(s.machine.st).Watch(fn)
}

// Propose makes a command durable and applies it. A result whose Kind is not OK is returned with
// that bare Kind as the error. There is no context because a proposal cannot be withdrawn.
// After Unavailable the outcome is unknown, and the leadership has ended or the log has failed.
func (s *Store) Propose(c state.Command) (state.Result, error) {
	op, data, err := encode(c)
	if err == nil {
		err = s.Admit(c)
	}
	if err != nil {
		return state.Result{}, err
	}
	answer, err := s.proposer().Propose(context.Background(), op, data)
	if err != nil {
		return state.Result{}, err
	}
	r := answer.(state.Result)
	if r.Kind != proto.OK {
		return r, r.Kind
	}
	return r, nil
}

// Submit queues a command without waiting for it. Unless Submit fails, done is called once with
// the result, or with the log's error; it must not block or propose. Commands that one goroutine
// submits are applied in order, with the next proposal or after a short delay. A full disk delays
// them, and neither that nor a lack of memory refuses them.
func (s *Store) Submit(c state.Command, done func(state.Result, error)) error {
	op, data, err := encode(c)
	if err != nil {
		return err
	}
	return s.proposer().Submit(context.Background(), op, data, func(answer any, err error) {
		r, _ := answer.(state.Result)
		done(r, err)
	})
}

// Hurry starts writing the submitted commands without further delay.
func (s *Store) Hurry() { s.log.Hurry() }

func encode(c state.Command) (uint8, []byte, error) {
	op, data := state.Record(c)
	if _, err := state.Decode(op, data); err != nil {
		return 0, nil, &proto.Error{Kind: proto.Invalid, Detail: "a value is out of range", Err: err}
	}
	return uint8(op), data, nil
}

// Time converts a clock reading to the form that commands carry.
func Time(t time.Time) state.Time {
	return state.Time{Sec: t.Unix(), Nsec: uint32(t.Nanosecond())}
}

// Read calls fn while the state cannot change. fn must not block or call the Store.
func (s *Store) Read(fn func(st *state.State)) {
	s.machine.mu.RLock()
	defer s.machine.mu.RUnlock()
	fn(s.machine.st)
}

// Preload lets fn change the state without logging. It exists for benchmarks, which need millions
// of files and never restart.
func (s *Store) Preload(fn func(st *state.State)) {
	s.machine.mu.Lock()
	defer s.machine.mu.Unlock()
	fn(s.machine.st)
}

// Config returns the cluster's properties and its current epoch.
func (s *Store) Config() (c state.Config) {
	s.Read(func(st *state.State) { c = st.Config() })
	return c
}

// FeatureLevel returns the cluster's feature level.
func (s *Store) FeatureLevel() (level proto.FeatureLevel) {
	s.Read(func(st *state.State) { level = st.FeatureLevel() })
	return level
}

// Applied returns the index of the last applied record, which is durable.
func (s *Store) Applied() (index uint64) {
	s.Read(func(st *state.State) { index = st.Applied() })
	return index
}

// HasChunkservers reports whether any has ever registered.
func (s *Store) HasChunkservers() (has bool) {
	s.Read(func(st *state.State) { has = st.Stats().Nodes > 0 })
	return has
}

// Attr returns an inode's attributes, or the zero value if it does not exist.
func (s *Store) Attr(ino proto.InodeID) (attr state.Attr) {
	s.Read(func(st *state.State) { attr, _ = st.Attr(ino) })
	return attr
}

// Chunk looks up a live chunk.
func (s *Store) Chunk(id proto.ChunkID) (c state.Chunk, ok bool) {
	s.Read(func(st *state.State) { c, ok = st.Chunk(id) })
	return c, ok
}

// TagOf is State.TagOf.
func (s *Store) TagOf(id proto.ChunkID) (tag clonetag.Tag) {
	s.Read(func(st *state.State) { tag = st.TagOf(id) })
	return tag
}

// Fate reports whether a chunk id is live, freed or was never issued.
func (s *Store) Fate(id proto.ChunkID) (f state.Fate) {
	s.Read(func(st *state.State) { f = st.Fate(id) })
	return f
}

// ScanBatch is how many items a scan visits before it lets writers in.
const ScanBatch = 1 << 14

// EachChunk calls fn for the live chunks in slot order until fn returns false or ctx ends. The
// state may change between batches. fn runs as in Read.
func (s *Store) EachChunk(ctx context.Context, fn func(*state.State, state.Chunk) bool) {
	for from, more := uint32(1), true; more && ctx.Err() == nil; {
		more = false
		count := 0
		s.Read(func(st *state.State) {
			st.EachChunk(from, func(c state.Chunk) bool {
				if count == ScanBatch {
					from, more = c.ID.Slot(), true
					return false
				}
				count++
				return fn(st, c)
			})
		})
	}
}

// Snapshot returns a copy-on-write view of the state. The caller must release it.
func (s *Store) Snapshot() *state.Snapshot { return s.machine.freeze() }

// Freeze is Snapshot for those who need the queries of a State.
func (s *Store) Freeze() state.Frozen {
	s.machine.mu.Lock()
	defer s.machine.mu.Unlock()
	return state.Freeze(s.machine.st)
}

// LastRestore returns the zero value if the cluster was never restored.
func (s *Store) LastRestore() (r state.Restore) {
	s.Read(func(st *state.State) { r = st.LastRestore() })
	return r
}
