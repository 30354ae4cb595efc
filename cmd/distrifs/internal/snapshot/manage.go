package snapshot

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/confirm"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/volumepath"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// take takes a snapshot, and reports on standard error what it waits for.
func take(ctx context.Context, c *client.Client, at remote.Location, name string) (*pb.SnapshotEntry, error) {
	var last string
	reply, err := c.CreateSnapshot(ctx, at.Path, name, func(what string) {
		if what != last {
			fmt.Fprintf(os.Stderr, "waiting for %s\n", output.Printable(what))
		}
		last = what
	})
	volumepath.Announce(at, reply.GetMade())
	warnAffected(os.Stderr, reply)
	return reply.GetSnapshot(), err
}

func create(ctx context.Context, v *invocation) error {
	s, err := take(ctx, v.client, v.at, v.args[0])
	if err != nil {
		return err
	}
	if dir, err := v.client.Lstat(ctx, remote.Join(v.at.Path, proto.SnapshotDir)); err == nil && !dir.Inode.IsSnapshotDir() {
		fmt.Fprintf(os.Stderr, "warning: an ordinary entry named %s hides the snapshots of %s; rename it to see them\n",
			proto.SnapshotDir, volumepath.Name(v.at))
	}
	if v.asJSON {
		return output.WriteJSON(v.out, row(v.at, s))
	}
	_, err = fmt.Fprintf(v.out, "created %s\n", output.Printable(pathOf(v.at, s.Name)))
	return err
}

// remove deletes nothing unless all names exist, and then goes on after a failure, as rm does. Its
// JSON is an object for one name, and a list for several.
func remove(ctx context.Context, v *invocation) error {
	var names []string
	for _, name := range v.args {
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	if _, err := findAll(ctx, v, names); err != nil {
		return err
	}
	warning := fmt.Sprintf("this deletes %s of %s for good", output.Counted(uint64(len(names)), "snapshot"), volumepath.Name(v.at))
	if err := confirm.Destruction(ctx, v.yes, v.at.Master, warning); err != nil {
		return err
	}
	var rows []map[string]any
	var errs []error
	for _, name := range names {
		err := v.client.DeleteSnapshot(ctx, v.at.Path, name)
		if err == nil && v.asJSON {
			rows = append(rows, map[string]any{"name": name, "path": pathOf(v.at, name)})
		} else if err == nil {
			_, err = fmt.Fprintf(v.out, "deleted %s\n", output.Printable(pathOf(v.at, name)))
		}
		if errs = append(errs, err); ctx.Err() != nil || proto.KindOf(err) == proto.Unavailable {
			break
		}
	}
	if !v.asJSON && errors.Join(errs...) == nil {
		volumepath.SuggestDissolving(ctx, v.client, v.at)
	}
	if len(v.args) == 1 && len(rows) == 1 {
		return output.WriteJSON(v.out, rows[0])
	}
	return output.FinishJSON(v.out, v.asJSON, rows, errors.Join(errs...))
}

// pathOf returns where a snapshot is in the cluster.
func pathOf(at remote.Location, name string) string {
	return remote.Join(remote.DisplayPath(at.Path), ".snapshots/"+name)
}

func row(at remote.Location, s *pb.SnapshotEntry) map[string]any {
	object := output.Object(s.ProtoReflect())
	delete(object, "unix_ns")
	object["time"], object["path"] = time.Unix(0, s.UnixNs).UTC().Format(time.RFC3339Nano), pathOf(at, s.Name)
	return object
}
