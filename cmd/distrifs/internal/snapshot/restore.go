package snapshot

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/volumepath"
	"github.com/distrifs/distrifs/internal/tools/treesync"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

var errSquashed = errors.New("these credentials squash root, so they cannot give files their owners")

// find returns the snapshot of PATH that has a name.
func find(ctx context.Context, v *invocation, name string) (*pb.SnapshotEntry, error) {
	found, err := findAll(ctx, v, []string{name})
	if err == nil {
		warnShort(found[name])
	}
	return found[name], err
}

// findAll returns the snapshots of PATH by name. It fails unless they include some names.
func findAll(ctx context.Context, v *invocation, names []string) (map[string]*pb.SnapshotEntry, error) {
	list, err := v.client.Snapshots(ctx, v.at.Path, false)
	if err != nil {
		return nil, err
	}
	found := map[string]*pb.SnapshotEntry{}
	for _, s := range list.Snapshots {
		found[s.Name] = s
	}
	for _, name := range names {
		if found[name] == nil {
			return nil, fmt.Errorf("%s has no snapshot named %.300q", volumepath.Name(v.at), name)
		}
	}
	return found, nil
}

func restore(ctx context.Context, v *invocation) error {
	name := v.args[0]
	if v.client.Export().RootSquash {
		return errSquashed
	}
	if err := remote.RefuseSymlink(ctx, v.client, v.at); err != nil {
		return err
	}
	if _, err := find(ctx, v, name); err != nil {
		return err
	}
	if v.dryRun {
		return previewRestore(ctx, v, name)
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

// previewRestore lists what a restore would change. It fails if the restore would be refused.
func previewRestore(ctx context.Context, v *invocation, name string) error {
	var changes []client.SnapshotChange
	for change, err := range v.client.DiffSnapshots(ctx, v.at.Path, proto.LiveTree, name) {
		if err != nil {
			return err
		}
		changes = append(changes, change)
	}
	replay := func(yield func(client.SnapshotChange, error) bool) {
		for i := 0; i < len(changes) && yield(changes[i], nil); i++ {
		}
	}
	list, err := differences(replay)
	if err != nil {
		return err
	}
	refusals, err := treesync.CheckRestore(ctx, v.client, v.at.Path, replay)
	if err != nil {
		return err
	}
	refused := []string{}
	for _, refusal := range refusals {
		refused = append(refused, refusal.Error())
	}
	if v.asJSON {
		err = output.WriteJSON(v.out, map[string]any{"name": name, "path": pathOf(v.at, name), "dry_run": true, "changes": list, "refused": refused})
	} else if err = printDifferences(v.out, list); err == nil && len(refused) == 0 {
		_, err = fmt.Fprintf(v.out, "would restore %s to %s, with %s\n", volumepath.Name(v.at), output.Printable(name), output.Counted(uint64(len(list)), "change"))
	}
	if err != nil || len(refused) == 0 {
		return err
	}
	for _, reason := range refused {
		fmt.Fprintf(os.Stderr, "refused: %s\n", reason)
	}
	return fmt.Errorf("the restore of %s would be refused, and change nothing", volumepath.Name(v.at))
}
