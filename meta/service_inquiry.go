package meta

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/meta/internal/coherence"
	"github.com/distrifs/distrifs/meta/internal/paths"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	lockReportWait = 2 * time.Second // for the clients' answers
	maxListedLocks = 100_000
	maxUnanswered  = 100
	maxClientName  = 256       // bytes
	lockReplyBytes = 256 << 10 // a message is sent when it has grown beyond this
)

// inquiryServer implements pb.InquiriesServer.
type inquiryServer struct {
	pb.UnimplementedInquiriesServer
	master *Master
}

// inquire runs a handler that may take long. Its context ends with the term.
func (s inquiryServer) inquire(ctx context.Context, handle func(context.Context, *term) error) error {
	return inTerm(s.master, func(t *term) error {
		if err := t.freshness.Await(ctx); err != nil {
			return err
		}
		if err := t.reconciler.Check(proto.Busy); err != nil {
			return err
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(t.tasks.Context(), cancel)()
		return handle(ctx, t)
	})
}

// FindFiles streams the files that a request selects.
func (s inquiryServer) FindFiles(req *pb.FindFilesRequest, stream grpc.ServerStreamingServer[pb.FindFilesReply]) error {
	return s.inquire(stream.Context(), func(ctx context.Context, t *term) error {
		return t.admin.FindFiles(ctx, req, confirmed(t, stream).Send)
	})
}

// ListLocks streams the holders and waiters of locks.
func (s inquiryServer) ListLocks(req *pb.ListLocksRequest, stream grpc.ServerStreamingServer[pb.ListLocksReply]) error {
	return s.inquire(stream.Context(), func(ctx context.Context, t *term) error {
		reply, err := t.listLocks(ctx, req.Below, maxListedLocks)
		if err != nil {
			return err
		}
		all, size, send := reply.Locks, 0, confirmed(t, stream).Send
		reply.Locks = nil
		for _, lock := range all {
			reply.Locks = append(reply.Locks, lock)
			if size += protobuf.Size(lock); size > lockReplyBytes {
				if err := send(reply); err != nil {
					return err
				}
				reply, size = &pb.ListLocksReply{}, 0
			}
		}
		return send(reply)
	})
}

// listLocks describes the locks in a tree, or all for nil. Beyond the limit it prefers the files that
// have waiters. The result has paths and process names, so it is only for administrators. The call
// asks every client and may walk the whole tree.
func (t *term) listLocks(ctx context.Context, below *pb.Subtree, limit int) (*pb.ListLocksReply, error) {
	waiting, cancel := context.WithTimeout(ctx, lockReportWait)
	defer cancel()
	locks, unanswered := t.locks.List(waiting)
	contended := map[proto.InodeID]bool{} // has every locked file
	for _, l := range locks {
		contended[l.Inode] = contended[l.Inode] || l.Waiting
	}
	var names map[paths.ID]paths.Name
	if top := proto.InodeID(below.GetInode()); below != nil && top != proto.RootInode {
		names = paths.FindBelow(ctx, t.store, top, string(below.Path), slices.Collect(maps.Keys(contended)))
		locks = slices.DeleteFunc(locks, func(l coherence.ListedLock) bool { return names[paths.ID{Inode: l.Inode}].Path == "" })
	} else {
		var ids []paths.ID
		for ino := range contended {
			ids = append(ids, paths.ID{Inode: ino})
		}
		names = paths.Find(ctx, t.store, ids)
	}
	if ctx.Err() != nil { // the walk was partial
		return nil, wire.Stopping("list locks")
	}
	reply := &pb.ListLocksReply{Omitted: uint64(max(0, len(locks)-limit))}
	for _, wanted := range []bool{true, false} {
		for _, l := range locks {
			if contended[l.Inode] != wanted || len(reply.Locks) == limit {
				continue
			}
			listed := l.Wire()
			client, _ := t.sessions.ClientOf(l.Owner.Session)
			if name := names[paths.ID{Inode: l.Inode}]; name.KeptBy != paths.InTrash {
				listed.Path = []byte(name.Path)
			}
			listed.Client, reply.Locks = clientName(client), append(reply.Locks, listed)
		}
	}
	slices.SortStableFunc(reply.Locks, compareLocks)
	for _, s := range unanswered {
		reply.Unanswered = append(reply.Unanswered, &pb.SessionStatus{Session: uint64(s.ID), Client: clientName(s.Client)})
	}
	slices.SortFunc(reply.Unanswered, func(a, b *pb.SessionStatus) int { return cmp.Compare(a.Session, b.Session) })
	reply.Unanswered = reply.Unanswered[:min(len(reply.Unanswered), maxUnanswered)]
	return reply, nil
}

func clientName(name string) string { return printable.Clip(name, maxClientName) }

// compareLocks keeps the order of a file's waiters.
func compareLocks(a, b *pb.ListedLock) int {
	switch byFile := cmp.Or(bytes.Compare(a.Path, b.Path), cmp.Compare(a.Lock.Inode, b.Lock.Inode)); {
	case byFile != 0 || a.Waiting && b.Waiting:
		return byFile
	case a.Waiting:
		return 1
	case b.Waiting:
		return -1
	}
	return cmp.Or(cmp.Compare(a.Lock.Start, b.Lock.Start), cmp.Compare(a.Session, b.Session), cmp.Compare(a.Lock.Owner, b.Lock.Owner))
}

func (t *term) decommissionDisk(ctx context.Context, req *pb.DecommissionDiskRequest) (*pb.DecommissionDiskReply, error) {
	noteOf(ctx).noChange = t.admin.CancelsNoDrain(req)
	return t.admin.DecommissionDisk(ctx, req)
}
