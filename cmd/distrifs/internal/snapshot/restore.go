package snapshot

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/treesync"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/volumepath"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

var errSquashed = errors.New("these credentials squash root, so they cannot give files their owners")

// find returns the snapshot of PATH that has a name.
func find(ctx context.Context, v *invocation, name string) (*pb.SnapshotEntry, error) {
	list, err := v.client.Snapshots(ctx, v.at.Path, false)
	if err != nil {
		return nil, err
	}
	for _, s := range list.Snapshots {
		if s.Name == name {
			return s, nil
		}
	}
	return nil, fmt.Errorf("%s has no snapshot named %.300q", volumepath.Name(v.at), name)
}

// restore needs no saved position: when run again, it compares with a new safety snapshot. The lock
// ends with the command's session.
func restore(ctx context.Context, v *invocation) error {
	name := v.args[0]
	if v.client.Export().RootSquash {
		return errSquashed
	}
	if _, err := find(ctx, v, name); err != nil {
		return err
	}
	unlock, err := v.client.LockVolume(ctx, v.at.Path)
	if err != nil {
		return err
	}
	safety, err := takeSafety(ctx, v)
	if err != nil {
		return err
	}
	progress := newProgress("restored")
	plan, err := treesync.Plan(ctx, v.client, v.client.DiffSnapshots(ctx, v.at.Path, safety, name), progress.advance)
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTime)
		defer cancel()
		return errors.Join(fmt.Errorf("nothing was restored: %w", err), v.client.DeleteSnapshot(ctx, v.at.Path, safety))
	}
	progress.total = uint64(plan.Names())
	err = plan.Run(ctx)
	if progress.line.End(); err != nil {
		return fmt.Errorf("%w; the restore is incomplete: run it again, or restore the snapshot %s to undo it", err, safety)
	}
	if err := unlock(ctx); err != nil {
		return err
	}
	if v.asJSON {
		return output.WriteJSON(v.out, map[string]any{"name": name, "path": pathOf(v.at, name), "previous": safety, "names": progress.done})
	}
	_, err = fmt.Fprintf(v.out, "restored %s to %s; the snapshot %s has its previous state\n", volumepath.Name(v.at), output.Printable(name), safety)
	return err
}

// takeSafety takes the snapshot that undoes a restore, and returns its name.
func takeSafety(ctx context.Context, v *invocation) (string, error) {
	base := "before-restore-" + time.Now().UTC().Format("2006-01-02T150405Z")
	for name, n := base, 2; ; name, n = base+"-"+strconv.Itoa(n), n+1 {
		if _, err := take(ctx, v.client, v.at, name); proto.KindOf(err) != proto.Exists {
			return name, err
		}
	}
}
