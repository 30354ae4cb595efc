package snapshot

import (
	"context"
	"errors"
	"fmt"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/volumepath"
	"github.com/distrifs/distrifs/internal/tools/treesync"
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
			warnShort(s)
			return s, nil
		}
	}
	return nil, fmt.Errorf("%s has no snapshot named %.300q", volumepath.Name(v.at), name)
}

func restore(ctx context.Context, v *invocation) error {
	name := v.args[0]
	if v.client.Export().RootSquash {
		return errSquashed
	}
	if _, err := find(ctx, v, name); err != nil {
		return err
	}
	progress := newProgress("restored")
	safety, err := treesync.Restore(ctx, v.client, v.at.Path, name, progress)
	if progress.line.End(); err != nil {
		return err
	}
	if v.asJSON {
		return output.WriteJSON(v.out, map[string]any{"name": name, "path": pathOf(v.at, name), "previous": safety, "names": progress.done})
	}
	_, err = fmt.Fprintf(v.out, "restored %s to %s; the snapshot %s has its previous state\n", volumepath.Name(v.at), output.Printable(name), safety)
	return err
}
