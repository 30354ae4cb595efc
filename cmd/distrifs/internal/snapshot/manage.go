package snapshot

import (
	"context"
	"fmt"
	"os"
	"path"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/distrifs/distrifs/client"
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

func remove(ctx context.Context, v *invocation) error {
	if err := v.client.DeleteSnapshot(ctx, v.at.Path, v.args[0]); err != nil {
		return err
	}
	if v.asJSON {
		return output.WriteJSON(v.out, map[string]any{"name": v.args[0], "path": pathOf(v.at, v.args[0])})
	}
	_, err := fmt.Fprintf(v.out, "deleted %s\n", output.Printable(pathOf(v.at, v.args[0])))
	return err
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

func list(ctx context.Context, v *invocation) error {
	reply, err := v.client.Snapshots(ctx, v.at.Path, true)
	if err != nil {
		return err
	}
	if v.asJSON {
		rows := []map[string]any{}
		for _, s := range reply.Snapshots {
			rows = append(rows, row(v.at, s))
			rows[len(rows)-1]["users"] = usersOf(reply)
		}
		return output.WriteJSON(v.out, rows)
	}
	if len(reply.Snapshots) == 0 {
		_, err := fmt.Fprintf(v.out, "%s has no snapshots%s\n", volumepath.Name(v.at), v.coveringHint(ctx))
		return err
	}
	table := output.Table(v.out)
	fmt.Fprintln(table, "NAME\tTAKEN\tFREES\tSCHEDULE")
	for _, s := range reply.Snapshots {
		by := "-"
		if s.Schedule == proto.MirrorSchedule {
			by = s.Schedule
		} else if s.Schedule != "" {
			by = "every " + output.Printable(s.Schedule)
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\n", output.Printable(s.Name), time.Unix(0, s.UnixNs).Format(time.DateTime), humanize.IBytes(s.ExclusiveBytes), by)
	}
	if usersOf(reply) == usersNone {
		fmt.Fprintln(table, v.describeAccess(reply))
	}
	return table.Flush()
}

// coveringHint names the nearest directory above the path that has snapshots, if there is one.
func (v *invocation) coveringHint(ctx context.Context) string {
	for dir := path.Clean("/" + v.at.Path); dir != "/"; {
		dir = path.Dir(dir)
		if reply, err := v.client.Snapshots(ctx, dir, false); err == nil && len(reply.Snapshots) > 0 {
			return " of its own; see those of " + output.Printable(dir)
		}
	}
	return ""
}
