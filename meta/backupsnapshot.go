package meta

import (
	"context"
	"errors"
	"time"

	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/state"
)

const (
	// backupStepTime bounds each wait of a backup for clients or chunkservers.
	backupStepTime = 15 * time.Second
	// commitTime exceeds the interval at which clients commit open files.
	commitTime = 3 * time.Second
	// backupAttempts bounds the wait of a scheduled backup for a pause in the changes.
	backupAttempts = 5
)

// backupSnapshot returns the state for a backup, which the caller must release. A restore relies on
// each write being either committed in it, or stamped as later (package changes):
//
//  1. Clients commit, so that what programs have written so far does not count as later.
//  2. Every chunkserver adopts the present stamp.
//  3. Clients commit what they have written in between.
//
// No client waits for these steps. If one fails, the backup is still better than none.
//
// A recall ends the session of a client that is cut off, which only an operator's request justifies.
// A scheduled backup therefore skips step 1, and waits for the clients' own commits in step 3. What
// they overwrite meanwhile would count as later, so it starts over if the log has grown.
func (t *term) backupSnapshot(ctx context.Context, requested bool) *state.Snapshot {
	var since changes.Stamp
	commit := func(ctx context.Context) error { return t.leases.FlushWrites(ctx, state.VolumeSet{0: true}) }
	announce := func(ctx context.Context) (err error) {
		since, err = t.fence.AnnounceBackup(ctx)
		return err
	}
	step := func(do func(context.Context) error) error {
		ctx, cancel := context.WithTimeout(ctx, backupStepTime)
		defer cancel()
		return do(ctx)
	}
	var err error
	switch {
	case t.store.Stamp() == 0:
	case requested:
		err = errors.Join(step(commit), step(announce), step(commit))
	default:
		for range backupAttempts {
			if err = step(announce); !t.leases.Any() || syncx.Sleep(ctx, commitTime) != nil || t.store.Stamp() == since {
				break
			}
		}
	}
	if err != nil && ctx.Err() == nil {
		t.backupService.cfg.Logger.Warn("a restore of this backup may overlook changes to files that are being written now", "error", err)
	}
	snapshot := t.store.Snapshot()
	snapshot.MarkAsBackup(since)
	return snapshot
}
