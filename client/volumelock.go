package client

import (
	"context"

	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// LockVolume makes the volume at dir, and those in it, read-only for all other clients. When it
// returns, their earlier writes are stored as for [Client.CreateSnapshot], and later ones fail with
// EROFS. Only this client can then take or delete snapshots there. It fails with [proto.Busy] if
// another client has locked this volume, or one around or inside it.
//
// The lock survives a failover and a rename of dir, and ends with the client's session, which
// expires after one lease time of silence. Other clients may write again then, so this client's
// changes there fail with EROFS until it calls unlock, which fails with [proto.SessionExpired].
func (c *Client) LockVolume(ctx context.Context, dir string) (unlock func(context.Context) error, err error) {
	return c.lockVolume(ctx, dir, false, "")
}

// LockVolumeToRestore is LockVolume, and has the events and the audit log say that the caller is
// about to restore a snapshot.
func (c *Client) LockVolumeToRestore(ctx context.Context, dir, snapshot string) (unlock func(context.Context) error, err error) {
	return c.lockVolume(ctx, dir, false, printable.Valid(snapshot))
}

func (c *Client) lockVolume(ctx context.Context, dir string, mirror bool, restores string) (unlock func(context.Context) error, err error) {
	api := pb.NewSnapshotAdminClient(c.conn)
	var holder uint64
	locked, err := callWithPath(ctx, c, "lock", dir, func(ctx context.Context, who *pb.Caller, path []byte) (*pb.LockVolumeReply, error) {
		holder = who.Session
		return api.LockVolume(ctx, &pb.LockVolumeRequest{Caller: who, Path: path, Mirror: mirror, Restores: restores})
	})
	if err != nil {
		return nil, err
	}
	c.sessions.VolumeLocks.Add(locked.Volume)
	return func(ctx context.Context) error {
		kept, err := session.Call(ctx, c.sessions, c.cred, "unlock", proto.Ref{Text: dir}, func(ctx context.Context, who *pb.Caller) (bool, error) {
			reply, err := api.UnlockVolume(ctx, &pb.UnlockVolumeRequest{Caller: who, Volume: locked.Volume})
			// An expiry has discarded the buffered writes by now, but a promotion leaves the session alive.
			if promoted := mirror && who.Session == holder && reply.GetNotHeld(); err == nil && !promoted {
				c.sessions.VolumeLocks.Remove(locked.Volume)
			}
			return who.Session == holder, err
		})
		if err == nil && !kept {
			return proto.E(proto.SessionExpired, "unlock", dir, "the lock ended early, so other clients may have changed the volume")
		}
		return err
	}, nil
}
