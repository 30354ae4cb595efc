package client

import (
	"context"
	"fmt"
	"math"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// CreateSnapshot takes a snapshot of the directory dir, which becomes a volume unless it is one. It
// returns when the snapshot is durable and can be read under dir/.snapshots/name. waiting, if not
// nil, is told every few seconds what the master is waiting for.
//
// The snapshot has every write that any client with leases made before the call, and what the
// others have closed or synced. If ctx ends first, it may still be taken.
func (c *Client) CreateSnapshot(ctx context.Context, dir, name string, waiting func(what string)) (*pb.CreateSnapshotReply, error) {
	const op = "take a snapshot of"
	if !utf8.ValidString(name) {
		return nil, proto.E(proto.Invalid, op, dir, "the snapshot's name is not valid UTF-8")
	}
	for id, made := uuid.NewString(), false; ; {
		reply, err := callWithPath(ctx, c, op, dir, func(ctx context.Context, who *pb.Caller, path []byte) (*pb.CreateSnapshotReply, error) {
			return pb.NewSnapshotAdminClient(c.conn).CreateSnapshot(ctx, &pb.CreateSnapshotRequest{Caller: who, Path: path, Name: name, Uuid: id})
		})
		if err != nil {
			return nil, err
		}
		if made = made || reply.Made; reply.Snapshot != nil {
			reply.Made = made
			return reply, nil
		}
		if waiting != nil {
			waiting(reply.Waiting)
		}
	}
}

// DeleteSnapshot deletes a snapshot of the volume at dir. Its space is freed in the background.
func (c *Client) DeleteSnapshot(ctx context.Context, dir, name string) error {
	const op = "delete a snapshot of"
	list, err := c.Snapshots(ctx, dir, false)
	if err != nil {
		return err
	}
	for _, s := range list.Snapshots {
		if s.Name == name { // the request names the id, so a retry cannot delete a successor
			_, err := callWithPath(ctx, c, op, dir, func(ctx context.Context, who *pb.Caller, path []byte) (*pb.DeleteSnapshotReply, error) {
				return pb.NewSnapshotAdminClient(c.conn).DeleteSnapshot(ctx, &pb.DeleteSnapshotRequest{Caller: who, Path: path, Id: s.Id})
			})
			return err
		}
	}
	return proto.E(proto.NotFound, op, dir, fmt.Sprintf("it has no snapshot named %.300q", name))
}

// Snapshots returns the snapshots of the volume at dir, oldest first, and its schedules. With space,
// the master also measures what deleting each snapshot would free.
func (c *Client) Snapshots(ctx context.Context, dir string, space bool) (*pb.ListSnapshotsReply, error) {
	var all []*pb.SnapshotEntry
	for after := uint32(0); ; after = all[len(all)-1].Id {
		page, err := callWithPath(ctx, c, "list the snapshots of", dir, func(ctx context.Context, who *pb.Caller, path []byte) (*pb.ListSnapshotsReply, error) {
			return pb.NewSnapshotAdminClient(c.conn).ListSnapshots(ctx, &pb.ListSnapshotsRequest{Caller: who, Path: path, After: after, Space: space})
		})
		if err != nil {
			return nil, err
		}
		if all = append(all, page.Snapshots...); !page.More || len(page.Snapshots) == 0 {
			page.Snapshots = all
			return page, nil
		}
	}
}

// ScheduleSnapshots has the master take a snapshot of dir once in every interval, and keep the
// newest of those. It replaces the rule with the same interval, except for its time of day. A keep
// of 0 removes that rule and leaves its snapshots.
func (c *Client) ScheduleSnapshots(ctx context.Context, dir string, every time.Duration, keep uint32) (*pb.SetScheduleReply, error) {
	return schedule(ctx, c, dir, every, func(ctx context.Context, who *pb.Caller, path []byte) (*pb.SetScheduleReply, error) {
		return pb.NewSnapshotAdminClient(c.conn).SetSchedule(ctx, &pb.SetScheduleRequest{Caller: who, Path: path, EverySeconds: uint32(every / time.Second), Keep: keep})
	})
}

// ScheduleSnapshotsAt is ScheduleSnapshots for an interval of whole days that begin at a time, such
// as "02:30", in a zone, such as "Europe/Berlin". If both are empty, the rule loses its time of day.
func (c *Client) ScheduleSnapshotsAt(ctx context.Context, dir string, every time.Duration, keep uint32, at, zone string) (*pb.SetScheduleReply, error) {
	rule := &pb.SnapshotSchedule{EverySeconds: uint32(every / time.Second), Keep: keep, At: at, Zone: zone}
	return schedule(ctx, c, dir, every, func(ctx context.Context, who *pb.Caller, path []byte) (*pb.SetScheduleReply, error) {
		return pb.NewSchedulesClient(c.conn).SetScheduleAt(ctx, &pb.SetScheduleAtRequest{Caller: who, Path: path, Rule: rule})
	})
}

func schedule(ctx context.Context, c *Client, dir string, every time.Duration,
	send func(context.Context, *pb.Caller, []byte) (*pb.SetScheduleReply, error)) (*pb.SetScheduleReply, error) {
	const op = "schedule snapshots of"
	if every < time.Second || every%time.Second != 0 || every/time.Second > math.MaxUint32 {
		return nil, proto.E(proto.Invalid, op, dir, "the interval must be a whole number of seconds, from 1 s to 136 years")
	}
	return callWithPath(ctx, c, op, dir, send)
}

// SetSnapshotAccess closes the snapshots of the directory dir to all users but root, or opens them
// again. Closing makes dir a volume unless it is one, and also covers its files in the snapshots of
// the volumes around and inside it. [Client.Snapshots] reports the setting.
func (c *Client) SetSnapshotAccess(ctx context.Context, dir string, closed bool) (*pb.SetSnapshotAccessReply, error) {
	return callWithPath(ctx, c, "set the access to the snapshots of", dir, func(ctx context.Context, who *pb.Caller, path []byte) (*pb.SetSnapshotAccessReply, error) {
		return pb.NewSnapshotAccessClient(c.conn).SetSnapshotAccess(ctx, &pb.SetSnapshotAccessRequest{Caller: who, Path: path, Closed: closed})
	})
}
