package meta

import (
	"context"
	"slices"

	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/access"
	"github.com/distrifs/distrifs/meta/internal/coherence"
	"github.com/distrifs/distrifs/meta/internal/durability"
	"github.com/distrifs/distrifs/meta/internal/quota"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// requests admits and logs the calls of clients. Every service for clients embeds it.
type requests struct {
	store      *store.Store
	sessions   *session.Table
	leases     *coherence.Leases
	footprints *coherence.Footprints
	quotas     *quota.Lender
	durability *durability.Service
	freeMemory func(context.Context) // of deleted files and the trash
	names      nameLocks
}

// request is one call of a client: its caller and its claim on leases.
type request struct {
	session.Call
	coherence.Claim
	changedBlocks *blockset.Run // the part of the block map that the reply needs; nil: all
	releaseQuota  func()        // nil unless admitCost has run
}

// requestKind says what a request needs before its handler runs.
type requestKind int

const (
	anonymous  requestKind = iota // nothing, because it only reads
	inSession                     // a session
	atMostOnce                    // a session and its slot
)

// beginRequest identifies the caller. The request must be ended if there is no error.
func beginRequest(ctx context.Context, sessions *session.Table, leases *coherence.Leases, kind requestKind, caller *pb.Caller, op, subject string) (*request, error) {
	call, err := sessions.Begin(access.From(ctx), caller, op, subject)
	if err != nil {
		return nil, err
	}
	r := &request{Call: call}
	r.Claim = leases.NewClaim(&r.Call)
	switch kind {
	case inSession:
		err = r.NeedSession()
	case atMostOnce:
		err = r.TakeSlot(ctx)
	}
	return r, err
}

// covered returns a handler's result once the session's footprint covers what the reply grants.
func covered[R any](f *coherence.Footprints, r *request, reply *R, err error) (*R, error) {
	if err == nil {
		err = f.Cover(&r.Claim)
	}
	if err != nil {
		return nil, err
	}
	switch reply := any(reply).(type) {
	case *pb.AttrReply:
		reply.Position = r.Position()
	case *pb.OpenReply:
		reply.Position = r.Position()
	}
	return reply, nil
}

func (r *request) end() {
	if r.releaseQuota != nil {
		r.releaseQuota()
	}
	r.Release()
	r.FreeSlot()
}

func (s *requests) header(r *request) state.Header { return s.sessions.Header(&r.Call) }

// policyOf returns the policy of a file, or the one that new files in a directory get.
func (s *requests) policyOf(ino proto.InodeID) (p proto.Policy) {
	s.store.Read(func(st *state.State) { p, _ = st.PolicyOf(ino) })
	return p
}

// mutate logs a client's command once no other session has a lease on what check covers. A
// retransmission gets the logged reply, and a command that fails check costs no log record. A file
// gets a new name, or is reflinked over other data, only once its data is durable.
func (s *requests) mutate(ctx context.Context, r *request, c state.Command, check coherence.Check) (state.Result, error) {
	var result state.Result
	var repeated bool
	var synced []proto.InodeID
	for names := namesOf(c); ; {
		var unsynced []proto.InodeID
		err := r.AdmitWrite(ctx, func(st *state.State) proto.Kind {
			if result, repeated = r.LoggedReply(st); repeated {
				return result.Kind
			}
			unsynced = state.UnsyncedOf(st).NeededBy(c)
			return check(st)
		})
		unsynced = slices.DeleteFunc(unsynced, func(ino proto.InodeID) bool { return slices.Contains(synced, ino) })
		if !repeated && err == nil && len(unsynced) > 0 {
			r.Release() // other clients must not wait for chunkservers
			if err := s.durability.SyncFile(ctx, unsynced[0]); err != nil {
				return result, r.Wrap(err)
			}
			synced = append(synced, unsynced[0]) // later writes are concurrent with the request
			continue
		}
		if !repeated && err == nil {
			err = s.admitCost(ctx, r, c)
		}
		if repeated || err != nil {
			return result, err
		}
		unlock := s.names.lock(names)
		if len(names) == 0 || r.StillAdmitted(check) {
			result, err = s.store.Propose(c)
			unlock()
			return result, r.Wrap(err)
		}
		unlock()
	}
}

// mutateInode is mutate for a command that changes one inode and returns its attributes.
func (s *requests) mutateInode(ctx context.Context, r *request, ino proto.InodeID, c state.Command, check coherence.Check) (*pb.AttrReply, error) {
	result, err := s.mutate(ctx, r, c, check)
	if err != nil {
		return nil, err
	}
	return s.mutatedReply(r, ino, result.Attr), nil
}

// mutatedReply is inodeReply with the block map that a writer needs.
func (s *requests) mutatedReply(r *request, ino proto.InodeID, attr state.Attr) *pb.AttrReply {
	reply := r.inodeReply(ino, attr)
	if r.changedBlocks != nil {
		s.addBlockMapPatch(r, reply, *r.changedBlocks)
	} else {
		s.addBlockMap(r, reply.Attr)
	}
	return reply
}

// inodeReply returns an inode's post-operation attributes with a lease. If the inode is gone by
// now, it returns attr, the result of the command.
func (r *request) inodeReply(ino proto.InodeID, attr state.Attr) *pb.AttrReply {
	r.Grant(func(st *state.State) {
		if now, kind := st.Attr(ino); kind == proto.OK {
			attr = now
			r.Cover(ino)
		}
	})
	return &pb.AttrReply{Attr: wire.Attr(attr), Grants: r.Grants}
}

// entryReply is inodeReply for a directory entry, with its parent's attributes and lease. If the
// name belongs to another inode by now, they are absent and nothing is granted.
func (r *request) entryReply(parent proto.InodeID, name []byte, attr state.Attr) *pb.AttrReply {
	var dir *pb.Attr
	r.EntryIn = parent
	r.Grant(func(st *state.State) {
		if now, kind := st.Lookup(parent, name, state.Cred{}); kind == proto.OK && now.Inode == attr.Inode {
			attr, dir = now, attrOf(st, parent)
			r.Cover(parent)
			r.Cover(now.Inode)
		}
	})
	return &pb.AttrReply{Attr: wire.Attr(attr), Grants: r.Grants, ParentChange: dir.GetChange(), Parent: dir}
}

// readAttr returns a Check that covers an inode and stores its attributes.
func (r *request) readAttr(ino proto.InodeID, to **pb.Attr) coherence.Check {
	return func(st *state.State) proto.Kind {
		attr, kind := st.Attr(ino)
		r.Cover(ino)
		*to = wire.Attr(attr)
		return kind
	}
}

func changeOf(st *state.State, ino proto.InodeID) uint64 {
	attr, _ := st.Attr(ino)
	return attr.Change
}

// attrOf returns nil if the inode does not exist.
func attrOf(st *state.State, ino proto.InodeID) *pb.Attr {
	if attr, kind := st.Attr(ino); kind == proto.OK {
		return wire.Attr(attr)
	}
	return nil
}

func isRegular(attr *state.Attr) bool { return attr.Mode&posix.TypeMask == posix.TypeRegular }
