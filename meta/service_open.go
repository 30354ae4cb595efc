package meta

import (
	"cmp"
	"context"
	"syscall"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/coherence"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// openService creates, opens and releases files.
type openService struct {
	*requests
	*locator
	reflinks *session.Reflinks
	locks    *coherence.Locks
}

const (
	maxReleases = 1 << 16 // in each list of a Release
	maxReserve  = 512     // inodes of each kind in a Reserve
)

func (s *openService) Create(ctx context.Context, r *request, req *pb.CreateRequest) (*pb.CreateReply, error) {
	c := &state.Make{
		Header: s.header(r), Parent: proto.InodeID(req.Parent), Name: req.Name,
		Mode: posix.TypeRegular | req.Mode&posix.PermMask, Umask: req.Caller.GetUmask(),
	}
	if req.Assign {
		c.Chain = s.tryPlace(s.policyOf(c.Parent))
	}
	result, err := s.mutate(ctx, r, c, func(st *state.State) proto.Kind { return r.checkAdd(st, c.Parent, c.Name) })
	switch {
	case proto.KindOf(err) == proto.Exists && !req.Exclusive:
		return s.createExisting(ctx, r, req)
	case err != nil:
		return nil, err
	}
	// The logged reply may be that of truncateOnce, which has advanced the change time.
	reply := &pb.CreateReply{Created: result.Attr.Btime == result.Attr.Ctime, Chunk: s.locateFirstNew(r, result)}
	if req.Open {
		if _, err := s.addOpen(ctx, r, result.Attr.Inode, req.Flags); err != nil {
			return nil, err
		}
		r.WantExclusive = result.Attr.Inode
	}
	entry := r.entryReply(c.Parent, c.Name, result.Attr)
	reply.Attr, reply.Grants, reply.ParentChange, reply.Parent = entry.Attr, entry.Grants, entry.ParentChange, entry.Parent
	return reply, nil
}

// createExisting is Create without O_EXCL of a name that is taken.
func (s *openService) createExisting(ctx context.Context, r *request, req *pb.CreateRequest) (*pb.CreateReply, error) {
	parent := proto.InodeID(req.Parent)
	var attr state.Attr
	r.NoOffers = true
	err := r.AdmitRead(ctx, func(st *state.State) (kind proto.Kind) {
		if attr, kind = st.Lookup(parent, req.Name, r.Cred); kind == proto.NotFound && namesSnapshots(st, parent, req.Name) {
			return proto.IsDir
		} else if kind != proto.OK {
			return kind
		}
		r.Cover(attr.Inode)
		cred := r.Cred
		cred.Privileges = 0 // they are for the directory: the caller's kernel has not seen this file
		return mayOpen(st, attr, cred, req.Flags, req.Truncate)
	})
	if proto.KindOf(err) == proto.NotFound {
		return nil, r.Fail(proto.Unavailable, "the name is being removed and recreated; try again")
	}
	if err == nil && req.Open {
		attr, err = s.addOpen(ctx, r, attr.Inode, req.Flags)
	}
	if err == nil && req.Truncate && isRegular(&attr) {
		attr, err = s.truncateOnce(ctx, r, attr.Inode)
	}
	if err != nil {
		return nil, err
	}
	if req.Open && forWriting(req.Flags) {
		r.WantExclusive = attr.Inode
	}
	entry := r.entryReply(parent, req.Name, attr)
	s.addBlockMap(r, entry.Attr)
	shared := req.Open && s.sessions.WriteShared(r.Session, attr.Inode, forWriting(req.Flags))
	return &pb.CreateReply{
		Attr: entry.Attr, Grants: entry.Grants, ParentChange: entry.ParentChange, Parent: entry.Parent,
		WriteShared: shared,
	}, nil
}

func (s *openService) CreateUnnamed(ctx context.Context, r *request, req *pb.CreateUnnamedRequest) (*pb.CreateReply, error) {
	// The directory is only read, but its holder may have pending changes of its mode or group.
	if err := r.AdmitRead(ctx, func(*state.State) proto.Kind {
		r.Cover(proto.InodeID(req.Parent))
		return proto.OK // mutate decides, because it knows repeated requests
	}); err != nil {
		return nil, err
	}
	r.Release()
	r.Grants = nil // the reply does not describe it
	c := &state.MakeUnnamed{
		Header: s.header(r), Parent: proto.InodeID(req.Parent),
		Mode: req.Mode & posix.PermMask, Umask: req.Caller.GetUmask(), Chain: s.tryPlace(s.policyOf(proto.InodeID(req.Parent))),
	}
	result, err := s.mutate(ctx, r, c, func(st *state.State) proto.Kind {
		return st.Access(c.Parent, r.Cred, posix.Write|posix.Exec)
	})
	if err != nil {
		return nil, err
	}
	// For a moment it is an orphan that is not open. The reaper needs two rounds to free one.
	ino := result.Attr.Inode
	if kind := s.sessions.AddOpen(&r.Call, ino, req.Flags, false); kind != proto.OK {
		return nil, r.failOpen(kind)
	}
	r.WantExclusive = ino
	inode := r.inodeReply(ino, result.Attr)
	reply := &pb.CreateReply{Attr: inode.Attr, Grants: inode.Grants, Created: true}
	reply.Chunk = s.locateFirstNew(r, result)
	return reply, nil
}

// locateFirstNew locates the chunk, if any, that a file was created with. A logged reply may be of
// an earlier term, which knew the chunk's writer, and the chunk may be gone or written by now.
func (s *openService) locateFirstNew(r *request, created state.Result) (location *pb.ChunkLocation) {
	if len(created.Chunks) == 0 {
		return nil
	}
	if !created.Repeated {
		return s.locateNew(created.Chunks[0])
	}
	s.store.Read(func(st *state.State) {
		if c, live := st.Chunk(created.Chunks[0].ID); live && !c.Committed {
			s.chains.AddWriter(c.ID, r.Session.ID)
			location = s.locateNew(c)
		}
	})
	return location
}

func (s *openService) Open(ctx context.Context, r *request, req *pb.OpenRequest) (*pb.OpenReply, error) {
	ino, truncate := proto.InodeID(req.Inode), req.Flags&syscall.O_TRUNC != 0
	if err := s.awaitLiveRights(ctx, r, ino, nil); err != nil {
		return nil, err
	}
	r.NoOffers = forWriting(req.Flags)
	err := r.AdmitRead(ctx, func(st *state.State) proto.Kind {
		attr, kind := st.Attr(ino)
		if kind != proto.OK {
			return kind
		}
		r.Cover(ino)
		return mayOpen(st, attr, r.Cred, req.Flags, truncate)
	})
	if err != nil {
		return nil, err
	}
	attr, err := s.addOpen(ctx, r, ino, req.Flags)
	if err == nil && truncate && isRegular(&attr) {
		_, err = s.truncateOnce(ctx, r, ino)
	}
	if err != nil {
		return nil, err
	}
	if forWriting(req.Flags) {
		r.WantExclusive, r.OpensForWriting = ino, true
	}
	reply := &pb.OpenReply{}
	err = r.AdmitRead(ctx, func(st *state.State) proto.Kind {
		attr, kind := st.Attr(ino)
		if kind != proto.OK {
			return kind
		}
		r.Cover(ino)
		reply.Attr, reply.Chunks = wire.Attr(attr), nil
		if count := int(min(req.Locations, maxLocations)); count > 0 && isRegular(&attr) {
			reply.Chunks, kind = s.locateRange(st, ino, 0, count, count)
		}
		return kind
	})
	if forWriting(req.Flags) && r.Grants.GetPrivate() {
		s.sessions.MarkKeepable(r.Session, ino)
	}
	reply.Grants, reply.WriteShared = r.Grants, s.sessions.WriteShared(r.Session, ino, forWriting(req.Flags))
	reply.Alone = err == nil && s.locks.Delegable(&r.Claim, ino)
	s.addBlockMap(r, reply.Attr)
	return reply, err
}

func forWriting(flags uint32) bool { return flags&syscall.O_ACCMODE != syscall.O_RDONLY }

// mayOpen makes the checks of open(2).
func mayOpen(st *state.State, attr state.Attr, cred state.Cred, flags uint32, truncate bool) proto.Kind {
	const forExec = 0x20 // FMODE_EXEC of Linux, which FUSE passes on for execve(2)
	var mask uint32
	switch access := flags & syscall.O_ACCMODE; {
	case access == syscall.O_RDONLY && flags&forExec != 0:
		mask = posix.Exec
	case access == syscall.O_RDONLY:
		mask = posix.Read
	case access == syscall.O_WRONLY:
		mask = posix.Write
	default:
		mask = posix.Read | posix.Write
	}
	if truncate || flags&syscall.O_TRUNC != 0 {
		mask |= posix.Write
	}
	switch kind := attr.Mode & posix.TypeMask; {
	case kind == posix.TypeDir && mask&posix.Write != 0:
		return proto.IsDir
	case kind == posix.TypeSymlink:
		return proto.Loop // the client resolves symlinks
	case checkOpenFlags(&attr, flags, truncate) != proto.OK:
		return proto.NotPermitted
	}
	return st.Access(attr.Inode, cred, mask)
}

// failOpen is Fail for the result of counting an open.
func (r *request) failOpen(kind proto.Kind) error {
	if kind == proto.NoSpace {
		return r.Fail(kind, session.TooManyOpens)
	}
	return r.Fail(kind, "")
}

// addOpen counts an open, which keeps the inode from being reaped, and returns its attributes.
func (s *openService) addOpen(ctx context.Context, r *request, ino proto.InodeID, flags uint32) (attr state.Attr, err error) {
	var kind proto.Kind
	s.store.Read(func(st *state.State) {
		if attr, kind = st.Attr(ino); kind == proto.OK {
			kind = s.sessions.AddOpen(&r.Call, ino, flags, attr.Nlink == 0)
		}
	})
	if kind != proto.OK {
		return attr, r.failOpen(kind)
	}
	if forWriting(flags) {
		s.chains.FenceIfSuspect(ino)
		if err := cmp.Or(r.DowngradeIfMustAsk(ctx, ino), r.AnnounceIfUnleased(ctx, ino)); err != nil {
			return attr, err
		}
	}
	if done := s.reflinks.Running(ino); done != nil {
		r.Release() // the reflink may be queued after a request that waits for this claim
		<-done
		attr = s.store.Attr(ino)
	}
	if forWriting(flags) {
		err = r.AnnounceReflink(ctx, ino)
	}
	return attr, err
}

// truncateOnce applies O_TRUNC once per request, also across terms: other clients may have written
// since. Only if the logged slot holds the reply "exists", to a create that lost a race, does the
// term alone remember it.
func (s *openService) truncateOnce(ctx context.Context, r *request, ino proto.InodeID) (attr state.Attr, err error) {
	var logged state.Result
	var slotUsed bool
	var kind proto.Kind
	s.store.Read(func(st *state.State) {
		logged, slotUsed = r.LoggedReply(st)
		attr, kind = st.Attr(ino)
	})
	if r.Truncated() || slotUsed && logged.Kind == proto.OK {
		return attr, r.Fail(kind, "")
	}
	if err := r.AdmitWrite(ctx, r.Exists(ino)); err != nil {
		return attr, err
	}
	c := &state.SetAttr{Header: s.header(r), Inode: ino, Set: state.SetSize | state.SetOpened, KeepOld: s.keepsOld(r)}
	if c.KeepOld {
		c.Opener = c.Origin.Session
	}
	if slotUsed {
		c.Origin = state.Origin{}
	}
	result, err := s.store.Propose(c)
	if err == nil {
		r.MarkTruncated()
	}
	return result.Attr, r.Wrap(err)
}

func (s *openService) Release(ctx context.Context, r *request, req *pb.ReleaseRequest) (*pb.ReleaseReply, error) {
	if len(req.Closed) > maxReleases || len(req.Accessed) > maxReleases {
		return nil, r.Fail(proto.TooLarge, "")
	}
	if kind := s.sessions.Release(&r.Call, req.Closed); kind != proto.OK {
		return nil, r.Fail(kind, "")
	}
	if len(req.Closed) > 0 {
		s.footprints.Released(r.Session)
	}
	if err := cmp.Or(s.closeRewrites(r, req.Closed), s.logAccessTimes(req.Accessed)); err != nil {
		return nil, r.Wrap(err)
	}
	return &pb.ReleaseReply{}, nil
}

// closeRewrites makes the O_TRUNC of files final that were closed without a write. It is idempotent.
func (s *openService) closeRewrites(r *request, closed []*pb.OpenCount) error {
	c := state.CloseRewrites{Session: r.SessionID()}
	s.store.Read(func(st *state.State) {
		for _, open := range closed {
			ino := proto.InodeID(open.Inode)
			if state.UnsyncedOf(st).OnlyOpenedBy(ino, c.Session) && !s.sessions.HasWritable(r.Session, ino) {
				c.Inodes = append(c.Inodes, ino)
			}
		}
	})
	if len(c.Inodes) == 0 {
		return nil
	}
	_, err := s.store.Propose(&c)
	return err
}

// logAccessTimes logs the reads that advance an access time. It is idempotent.
func (s *openService) logAccessTimes(reads []*pb.Access) error {
	var c state.Access
	s.store.Read(func(st *state.State) {
		for _, a := range reads {
			read := state.Read{Inode: proto.InodeID(a.Inode), At: state.Time{Sec: a.Sec, Nsec: a.Nsec}}
			if !a.Relative || st.AccessDue(read) {
				c.Reads = append(c.Reads, read)
			}
		}
	})
	if len(c.Reads) == 0 {
		return nil
	}
	_, err := s.store.Propose(&c)
	return err
}

func (s *openService) Reserve(_ context.Context, r *request, req *pb.ReserveRequest) (*pb.ReserveReply, error) {
	if req.Files > maxReserve || req.Others > maxReserve || req.Files+req.Others == 0 {
		return nil, r.Fail(proto.Invalid, "request at least one inode and at most 512 of each kind")
	}
	c := &state.Reserve{Header: s.header(r), Volume: r.Peer.Export.GetVolume(), Policy: req.GetPolicy()}
	c.Origin.Sequence = 0 // a retransmission reserves further inodes
	var policy proto.Policy
	var known bool
	s.store.Read(func(st *state.State) { policy, known = st.PolicyByNumber(req.GetPolicy()) })
	for i := uint32(0); known && i < req.Files; i++ {
		members := s.tryPlace(policy)
		if members == nil {
			break
		}
		c.Chains = append(c.Chains, members)
	}
	files := len(c.Chains)
	if files == 0 {
		c.Policy = 0
	}
	c.Chains = append(c.Chains, make([][]proto.NodeID, req.Others)...)
	if len(c.Chains) == 0 {
		return nil, r.Fail(proto.TooFewReplicas, "")
	}
	result, err := s.store.Propose(c)
	if err != nil {
		return nil, r.Wrap(err)
	}
	if kind := s.sessions.AddReserved(r.Session, result.Inodes); kind != proto.OK {
		return nil, r.failOpen(kind)
	}
	files = min(files, len(result.Inodes))
	reply := &pb.ReserveReply{
		Sec: c.Now.Sec, Nsec: c.Now.Nsec,
		Files: wire.IDs[uint64](result.Inodes[:files]), Others: wire.IDs[uint64](result.Inodes[files:]),
	}
	for _, chunk := range result.Chunks {
		reply.Chunks = append(reply.Chunks, s.locateNew(chunk))
	}
	r.GrantReserved(result.Inodes)
	reply.Grants = r.Grants
	return reply, nil
}
