package treesync

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// CleanupTime bounds the removal of what a failed or interrupted command has made.
const CleanupTime = 10 * time.Second

// Progress follows a restore. Its methods are called from several goroutines.
type Progress interface {
	Waiting(what string) // for the safety snapshot
	// Saved reports the safety snapshot, which may have files that it could not take whole.
	Saved(*pb.CreateSnapshotReply)
	Expect(names int) // an estimate
	Advance()
}

// Restore returns the volume at dir to a snapshot, and the name of a new snapshot that undoes that.
// It locks the volume meanwhile. It changes nothing if the quotas lack room for the outcome, or if a
// file that would change is open for writing. progress may be nil.
func Restore(ctx context.Context, c *client.Client, dir, name string, progress Progress) (safety string, err error) {
	if progress == nil {
		progress = silent{}
	}
	if err := checkWriters(ctx, c, dir, name); err != nil {
		return "", fmt.Errorf("nothing was restored: %w", err)
	}
	unlock, err := c.LockVolumeToRestore(ctx, dir, name)
	if err != nil {
		return "", err
	}
	saved, err := takeSafety(ctx, c, dir, progress)
	var p *plan
	if err == nil {
		safety = saved.Snapshot.Name
		progress.Saved(saved)
		s := newSyncer(c, progress.Advance)
		s.affected = saved.Affected
		p, err = newPlan(ctx, s, withoutWriters(c.DiffSnapshots(ctx, dir, safety, name), s.refuse))
	}
	if err == nil {
		err = checkQuotas(ctx, p, dir)
	}
	var runErr error
	if err == nil {
		defer c.WaiveQuotas()()
		progress.Expect(p.names())
		runErr = p.run(ctx)
	}
	if err == nil && runErr == nil {
		return safety, unlock(ctx)
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), CleanupTime)
	defer cancel()
	defer unlock(ctx) // else the lock ends with the session
	if errors.Is(runErr, ErrSplitLinks) {
		return safety, fmt.Errorf("%w; all else is restored: to join them, move that volume away and restore again; the snapshot %s has the previous state", runErr, safety)
	}
	if runErr != nil {
		return safety, fmt.Errorf("%w; the restore is incomplete: run it again, or restore the snapshot %s to undo it", runErr, safety)
	}
	if err = fmt.Errorf("nothing was restored: %w", err); safety != "" {
		err = errors.Join(err, c.DeleteSnapshot(ctx, dir, safety))
	}
	return "", err
}

// CheckRestore makes the checks of Restore on the live tree, and changes nothing. changes is the
// diff from proto.LiveTree to the snapshot. It returns everything for which the restore would be
// refused.
func CheckRestore(ctx context.Context, c *client.Client, dir string, changes Changes) (refusals []error, err error) {
	mirrors, err := hooks.Mirror(c, dir).Records(ctx, false)
	if err != nil {
		return nil, err
	}
	isTarget := func(m *pb.Mirror) bool { return m.Role == pb.Mirror_TARGET || m.Role == pb.Mirror_PROMOTING }
	if mirrors.InTarget || slices.ContainsFunc(mirrors.Mirrors, isTarget) {
		refusals = append(refusals, errors.New("it belongs to the target of a mirror; promote that first"))
	}
	var mu sync.Mutex
	s := newSyncer(c, nil)
	s.refuse = func(err error) error {
		if !errors.Is(err, errFlagged) && !errors.Is(err, ErrNestedVolume) && !isWriterError(err) && proto.KindOf(err) != proto.QuotaExceeded {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		refusals = append(refusals, err)
		return nil
	}
	p, err := newPlan(ctx, s, withoutWriters(changes, s.refuse))
	if err == nil {
		err = s.refuse(checkQuotas(ctx, p, dir))
	}
	slices.SortFunc(refusals, func(a, b error) int { return strings.Compare(a.Error(), b.Error()) })
	return refusals, err
}

func checkQuotas(ctx context.Context, p *plan, dir string) error {
	u, err := p.usage(ctx)
	if err == nil {
		err = u.check(ctx, p.c, dir)
	}
	if proto.KindOf(err) == proto.QuotaExceeded {
		return fmt.Errorf("%w; raise the quota and run it again", err)
	}
	return err
}

// RollBack returns the target of a mirror to the snapshot named base, with its flags. The caller has
// its lock, and the live tree equals the snapshot current. begin is called with the number of
// changes, after all checks and before the first change. A target that cannot be rolled back could
// never be promoted, so no quota stops this, and ErrSplitLinks only goes to warn.
func RollBack(ctx context.Context, c *client.Client, dir string, current *pb.CreateSnapshotReply, base string, warn func(string), begin func(changes int) error) error {
	s := newSyncer(c, nil)
	s.flags, s.affected = newFlagSet(), current.Affected
	p, err := newPlan(ctx, s, hooks.Mirror(c, dir).Diff(ctx, current.Snapshot.Name, base))
	if err == nil {
		err = begin(p.names() + len(p.dirs))
	}
	if err != nil {
		return err
	}
	defer c.WaiveQuotas()()
	if err = p.run(ctx); errors.Is(err, ErrSplitLinks) {
		warn(err.Error())
		return nil
	}
	return err
}

func takeSafety(ctx context.Context, c *client.Client, dir string, progress Progress) (*pb.CreateSnapshotReply, error) {
	base := "before-restore-" + time.Now().UTC().Format("2006-01-02T150405Z")
	for name, n := base, 2; ; name, n = base+"-"+strconv.Itoa(n), n+1 {
		if reply, err := c.CreateSnapshot(ctx, dir, name, progress.Waiting); proto.KindOf(err) != proto.Exists {
			return reply, err
		}
	}
}

type silent struct{}

func (silent) Waiting(string)                {}
func (silent) Saved(*pb.CreateSnapshotReply) {}
func (silent) Expect(int)                    {}
func (silent) Advance()                      {}
