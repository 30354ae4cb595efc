package snapshot

import (
	"context"
	"fmt"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/volumepath"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/proto/pb"
)

// The values of --users.
const usersNone, usersRead = "none", "read"

func checkAccess(v *invocation) error {
	if v.flags.Changed("users") && v.users != usersNone && v.users != usersRead {
		return cli.Usagef("invalid --users %q: expected %s or %s", v.users, usersNone, usersRead)
	}
	return nil
}

func access(ctx context.Context, v *invocation) error {
	if v.users != "" {
		reply, err := v.client.SetSnapshotAccess(ctx, v.at.Path, v.users == usersNone)
		if err != nil {
			return err
		}
		volumepath.Announce(v.at, reply.Made)
	}
	list, err := v.client.Snapshots(ctx, v.at.Path, false)
	if err != nil {
		return err
	}
	if v.asJSON {
		return output.WriteJSON(v.out, map[string]any{"path": output.Shown(volumepath.Name(v.at)), "users": usersOf(list), "inherited": list.ClosedAbove})
	}
	_, err = fmt.Fprintln(v.out, describeAccess(v.at, list))
	return err
}

func usersOf(list *pb.ListSnapshotsReply) string {
	if list.Closed || list.ClosedAbove {
		return usersNone
	}
	return usersRead
}

func describeAccess(at remote.Location, list *pb.ListSnapshotsReply) string {
	subject := "the snapshots of " + volumepath.Name(at)
	switch {
	case list.ClosedAbove:
		return subject + " are closed to users, because those of a volume around it are; only root can read them"
	case list.Closed:
		return subject + " are closed to users; only root can read them"
	}
	return subject + " are open to users, as far as the permissions of their files allow"
}
