package trim

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/chunklock"
	"github.com/distrifs/distrifs/meta/internal/coding"
	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

const (
	revokeTimeout = 20 * time.Second
	// salvageTime is how long after a restore the data that was appended after the backup stays.
	salvageTime = 7 * 24 * time.Hour
)

// Config holds the dependencies and settings of a Trimmer. Only Rate may be zero.
type Config struct {
	Store    *store.Store
	Nodes    *registry.Registry
	Commands *command.Sender
	Locks    *chunklock.Table
	Chains   *chain.Manager
	Coding   *coding.Manager
	Log      *slog.Logger
	Now      func() time.Time
	Ages     func() state.Ages
	Rate     uint64 // of a decoding, in bytes per second

	// MayRun reports whether the master's sizes are known to be current, and all sessions present.
	MayRun func() bool
	// MayHaveWriter reports whether a live or expired session may have uncommitted data in a file that
	// a recall would not bring in. It is called inside Store.Read.
	MayHaveWriter func(proto.InodeID) bool
	// EndKeptOpen waits until a file that its client has closed no longer counts as open for writing.
	EndKeptOpen func(context.Context, proto.InodeID)
	// Revoke waits until no client has a lease on the inode, and grants none until release.
	Revoke func(ctx context.Context, op string, ino proto.InodeID) (release func(), err error)
	// Diverged is scrub.Service.Precheck.
	Diverged func(ctx context.Context, c state.Chunk, locked bool) bool
}

// Trimmer frees the tails of chunks.
type Trimmer struct{ cfg Config }

// New returns a Trimmer that does nothing until Run is called.
func New(cfg Config) *Trimmer { return &Trimmer{cfg} }

func busy(why string) error { return proto.E(proto.Busy, "", "", why) }

var (
	errChanged = busy("the chunk has changed or is in use")
	errWriter  = busy("a client may have uncommitted data in it")
)

func (t *Trimmer) mayRun() bool {
	return !t.cfg.Store.Full() && t.cfg.MayRun()
}

// check returns the chunk as it is now and its live files, unless something may need its tail.
func (t *Trimmer) check(c candidate, places []state.Place) (now state.Chunk, files []proto.InodeID, err error) {
	if !t.mayRun() {
		return now, nil, busy("some chunkservers or clients are not ready")
	}
	t.cfg.Store.Read(func(st *state.State) {
		use, known := st.UseOf(c.ID, places)
		now, _ = st.Chunk(c.ID)
		restore := st.LastRestore().Epoch
		switch files = use.Files; {
		case !known || use.Length != c.length || use.Changing || now.Coding != nil && !now.Coded():
			err = errChanged
		case slices.ContainsFunc(files, t.cfg.MayHaveWriter):
			err = errWriter
		case restore != 0 && use.Modified <= restore.RestoredAt().Unix() && t.cfg.Ages().OfRestore(restore) < salvageTime:
			err = busy("it may have been appended to after the restored backup")
		}
	})
	return now, files, err
}

// trim frees the tail of one chunk.
func (t *Trimmer) trim(ctx context.Context, c candidate, places []state.Place) error {
	was, files, err := t.check(c, places)
	if errors.Is(err, errWriter) {
		t.endKeptOpens(ctx, files)
		was, files, err = t.check(c, places)
	}
	if err == nil && was.Coded() { // shards never change, so the chunk is encoded again afterwards
		var resume func()
		if resume, err = t.cfg.Coding.DecodeAndHold(ctx, was, t.cfg.Rate); err != nil {
			return err
		}
		defer resume()
		was, files, err = t.check(c, places)
	}
	if err != nil {
		return err
	}
	if was.Coded() || !t.cfg.Chains.Intact(&was) || t.cfg.Diverged(ctx, was, false) {
		return busy("its replicas are not all good and equal")
	}
	release := func() {}
	for _, ino := range files {
		release()
		if release, err = t.claim(ctx, ino); err != nil {
			return err
		}
	}
	defer release()
	unlock, ok := t.cfg.Locks.TryLock(c.ID) // clients wait for the claim
	if !ok {
		return errChanged
	}
	defer unlock()
	var now state.Chunk
	unchanged := func() (err error) {
		var stillFiles []proto.InodeID
		if now, stillFiles, err = t.check(c, places); err == nil && !slices.Equal(stillFiles, files) {
			err = errChanged
		}
		return err
	}
	if err := unchanged(); err != nil {
		return err
	}
	if now.Version != was.Version || !t.cfg.Chains.Intact(&now) {
		return errChanged
	}
	if err = t.cfg.Chains.Trim(ctx, now, c.length, unchanged); err == nil {
		t.cfg.Log.Debug("tail of a chunk freed", "chunk", c.ID, "length", c.length)
	}
	return err
}

func (t *Trimmer) endKeptOpens(ctx context.Context, files []proto.InodeID) {
	ctx, cancel := context.WithTimeout(ctx, revokeTimeout)
	defer cancel()
	for _, ino := range files {
		t.cfg.EndKeptOpen(ctx, ino)
	}
}

// claim has a file's clients commit, and keeps them from writing until release is called.
func (t *Trimmer) claim(ctx context.Context, ino proto.InodeID) (release func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, revokeTimeout)
	defer cancel()
	if release, err = t.cfg.Revoke(ctx, "trim a chunk of", ino); err != nil {
		return nil, err
	}
	var anyExpired bool
	t.cfg.Store.Read(func(st *state.State) {
		if anyExpired = len(st.Tombstones()) > 0; t.cfg.MayHaveWriter(ino) {
			err = errChanged
		}
	})
	// The tombstone of a session with leases omits a file that it was writing without one. That write
	// has not returned, and must fail rather than be committed without its data.
	if err == nil && anyExpired {
		_, err = t.cfg.Store.Propose(&state.AnnounceWrite{Inode: ino})
	}
	if err != nil {
		release()
		return nil, err
	}
	return release, nil
}
