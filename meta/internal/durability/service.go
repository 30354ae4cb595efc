package durability

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/chunklock"
	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

const (
	roundEvery = time.Second
	// idleRounds outlasts the chunkservers' own background sync, so ours usually costs no flush.
	idleRounds = 7
	// busyRounds is the longest that a file in constant use stays unsynced, as in the kernel.
	busyRounds = 30
	maxBatch   = 4096 // chunks in a command, and files in a log record
	parallel   = 32   // files that are being resolved
)

// Config holds the dependencies of a Service. All are required.
type Config struct {
	Store    *store.Store
	Tasks    *syncx.Group
	Nodes    *registry.Registry
	Commands *command.Sender
	Locks    *chunklock.Table
	Chains   *chain.Manager
	Sessions Sessions
	Log      *slog.Logger
	Now      func() time.Time
	// Revoke waits until no client has a lease on a file, and grants none until release is called.
	Revoke func(ctx context.Context, op string, ino proto.InodeID) (release func(), err error)
}

// Service tracks unsynced data for one term of leadership.
type Service struct {
	cfg       Config
	chunkSize uint64
	resolving sync.Map // by proto.InodeID: a channel that is closed when the attempt ends
	losses    losses
}

// New returns a Service. The caller must start Run.
func New(cfg Config) *Service { return &Service{cfg: cfg, chunkSize: cfg.Store.Config().ChunkSize} }

// MarkSynced logs those syncs that change anything.
func (s *Service) MarkSynced(files []state.SyncedFile) error { return s.markSynced(files, false) }

func (s *Service) markSynced(files []state.SyncedFile, background bool) error {
	s.cfg.Store.Read(func(st *state.State) {
		files = slices.DeleteFunc(files, func(f state.SyncedFile) bool { return !state.UnsyncedOf(st).Changes(f) })
	})
	for batch := range slices.Chunk(files, maxBatch) {
		if _, err := s.cfg.Store.Propose(&state.MarkSynced{Files: batch, Background: background}); err != nil {
			return err
		}
	}
	return nil
}

// watch is what the rounds have seen of a file.
type watch struct {
	change     uint64
	idle, busy int // rounds since the last commit, and since the last sync
}

// Run syncs idle files and resolves those in doubt, until ctx ends.
func (s *Service) Run(ctx context.Context) {
	var watches map[proto.InodeID]watch
	syncx.Every(ctx, roundEvery, nil, func() {
		var due, doubtful []proto.InodeID
		watches, due, doubtful = s.survey(watches)
		_ = s.markSynced(s.syncLogged(ctx, due), s.cfg.Store.FeatureLevel() >= state.RewriteLevel) // the next round tries again
		syncx.Each(doubtful, parallel, func(_ int, ino proto.InodeID) { s.Resolve(ctx, ino) })
		s.losses.report(s.cfg.Log, len(doubtful) > 0)
	})
}

// survey counts one round for each unsynced file.
func (s *Service) survey(old map[proto.InodeID]watch) (watches map[proto.InodeID]watch, due, doubtful []proto.InodeID) {
	var inodes []proto.InodeID
	var crowded bool
	s.cfg.Store.Read(func(st *state.State) {
		inodes, crowded = state.UnsyncedOf(st).Inodes(), state.UnsyncedOf(st).Count() > state.MaxUnsynced/4
	})
	if len(inodes) == 0 {
		return nil, nil, nil
	}
	slices.Sort(inodes)
	watches = make(map[proto.InodeID]watch, len(inodes))
	for batch := range slices.Chunk(inodes, maxBatch/8) {
		s.cfg.Store.Read(func(st *state.State) {
			for _, ino := range batch {
				w := watch{lastChange(st, ino), old[ino].idle + 1, old[ino].busy + 1}
				if w.change != old[ino].change {
					w.idle = 0
				}
				if s.InDoubt(st, ino) {
					doubtful = append(doubtful, ino)
				} else if crowded || w.idle >= idleRounds || w.busy >= busyRounds {
					due, w.busy = append(due, ino), 0
				}
				watches[ino] = w
			}
		})
	}
	return watches, due, doubtful
}

// lastChange returns a file's change counter after its last unsynced commit or truncation.
func lastChange(st *state.State, ino proto.InodeID) uint64 {
	f, _ := state.UnsyncedOf(st).File(ino)
	w, _ := state.UnsyncedOf(st).Rewrite(ino)
	change := w.Change
	for _, c := range f.Chunks {
		change = max(change, c.Change)
	}
	return change
}

// syncLogged makes one attempt to sync files, and returns those that are durable now.
func (s *Service) syncLogged(ctx context.Context, inodes []proto.InodeID) (synced []state.SyncedFile) {
	files, covered := make([]File, len(inodes)), make([]state.SyncedFile, len(inodes))
	s.cfg.Store.Read(func(st *state.State) {
		for i, ino := range inodes {
			files[i], covered[i] = logged(st, ino)
		}
	})
	for i, err := range s.syncOnce(ctx, files) {
		if err == nil {
			synced = append(synced, covered[i])
		}
	}
	return synced
}

// logged returns a file's unsynced chunks, and what a sync of them covers.
func logged(st *state.State, ino proto.InodeID) (File, state.SyncedFile) {
	f, _ := state.UnsyncedOf(st).File(ino)
	attr, _ := st.Attr(ino)
	file, covered := File{Inode: ino}, state.SyncedFile{Inode: ino, Size: attr.Size, Change: lastChange(st, ino)}
	for _, c := range f.Chunks {
		file.Written = append(file.Written, Written{c.Chunk, c.Version})
	}
	return file, covered
}
