package client

import (
	"context"

	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/internal/waits"
	"github.com/distrifs/distrifs/proto"
)

// MountLink connects package fusefs to the session, for 'distrifs top', 'trace', 'sessions limit'
// and async-close. It uses internal types, so it is of no use to other programs.
type MountLink struct{ Client *Client }

// Attach has a mount take part in the keepalives.
func (l MountLink) Attach(mount session.Mount) { l.Client.sessions.AttachMount(mount) }

// Ping sends a keepalive and waits for its answer.
func (l MountLink) Ping(ctx context.Context) error { return l.Client.sessions.AwaitReturned(ctx) }

// LeasePages is Client.LeasePages. If there is no lease only because the session is recovering, it
// returns a function that waits for the recovery.
func (l MountLink) LeasePages(ctx context.Context, ino proto.InodeID) (_ LeaseGeneration, recovered func(context.Context) error, _ error) {
	return l.Client.cache.AcquireShared(ctx, l.Client.files, ino)
}

// LocalReplica describes the replica that short-circuit reads at an offset of a file use, if any.
func (l MountLink) LocalReplica(ino proto.InodeID, off uint64) (waits.Cause, bool) {
	return l.Client.replicas.LocalCause(ino, off/uint64(l.Client.ChunkSize()))
}

// StartFlush is File.FlushFor without the wait. If it returns false, the caller must use that. A write
// error then goes to the next sync of the file or the client, and not to File.Close.
func (MountLink) StartFlush(f *File) bool { return f.h.StartFlush() }

// FailClosed records such an error for a file whose data a crash has taken.
func (l MountLink) FailClosed(ino proto.InodeID, err error) { l.Client.files.FailClosed(ino, err) }

// FailedCloses counts the files that have recently had one.
func (l MountLink) FailedCloses() uint32 { return l.Client.files.FailedCloses() }

// LateErrors waits for the pending closes, and returns the errors that no sync has reported yet.
func (l MountLink) LateErrors(ctx context.Context) (map[proto.InodeID]error, error) {
	err := l.Client.files.AwaitCloses(ctx)
	return l.Client.queue.AllLostData(), err
}
