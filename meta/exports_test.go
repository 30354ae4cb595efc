package meta

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"
	protobuf "google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/access"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/listing"
	"github.com/distrifs/distrifs/proto/pb"
)

// These tests speak the raw protocol as a client with an export. Its access.Caller is injected, so
// they need no certificates.

const exportUser = 1000

// exported is a cluster with this tree, of which /in is a volume. Only user and secret are not 0644
// and root's.
//
//	/in/{user,roots,secret}  /out/file
type exported struct {
	*cluster
	admin                     *client
	in, out                   uint64
	user, roots, secret, file *pb.CreateReply
	volume                    uint32
	keys                      *auth.TokenKeys
	audited                   atomic.Int32
	closers                   []func()
}

func withExport(t *testing.T, test func(*testing.T, *exported)) {
	inCluster(t, 3, Config{LeaseTime: 10 * time.Second}, func(c *cluster) {
		e := &exported{cluster: c, keys: auth.NewTokenKeys([]*pb.NodeSecurity_TokenKey{{Generation: 1, Key: []byte("key")}})}
		defer func() {
			for _, closer := range slices.Backward(e.closers) {
				closer()
			}
		}()
		e.admin = e.open(e.as(1, nil), &pb.Hello{})
		e.in, e.out = e.admin.mkdir(1, "in").Attr.Inode, e.admin.mkdir(1, "out").Attr.Inode
		e.chmod(e.in, 0o777, 0)
		e.user, e.file = e.add(e.in, "user", 0o644, exportUser), e.add(e.out, "file", 0o644, 0)
		e.roots, e.secret = e.add(e.in, "roots", 0o644, 0), e.add(e.in, "secret", 0o600, 0)
		var err error
		if e.volume, err = e.export("/in"); err != nil {
			c.t.Fatal(err)
		}
		test(c.t, e)
	})
}

func (e *exported) export(path string) (volume uint32, err error) {
	err = inTerm(e.master, func(t *term) (err error) {
		_, volume, err = t.export(context.Background(), path)
		return err
	})
	return volume, err
}

func (e *exported) chmod(ino uint64, mode, uid uint32) {
	e.t.Helper()
	e.expect(e.admin, "SetAttr", &pb.SetAttrRequest{Inode: ino, Mode: &mode, Uid: &uid}, proto.OK)
}

// add makes a closed file with one chunk.
func (e *exported) add(dir uint64, name string, mode, uid uint32) *pb.CreateReply {
	e.t.Helper()
	f := must[*pb.CreateReply](e.t)(e.admin.api().Create(e.t.Context(), &pb.CreateRequest{
		Caller: e.admin.changes(), Parent: dir, Name: []byte(name), Assign: true,
	}))
	e.admin.write(f)
	e.chmod(f.Attr.Inode, mode, uid)
	return f
}

func (e *exported) subtree() *pb.Export { return &pb.Export{Path: "/in", Root: e.in, Volume: e.volume} }

type callerStream struct {
	grpc.ServerStream
	who access.Caller
}

func (s callerStream) Context() context.Context { return access.With(s.ServerStream.Context(), s.who) }

// as returns the cluster as an identity sees it.
func (e *exported) as(identity uint64, export *pb.Export) *cluster {
	who := access.Caller{
		Identity: identity, Name: fmt.Sprint("id", identity), Export: export, Keys: e.keys, AnySquashed: true,
		Exported: []uint32{1}, // "/in" is the first volume
		Refused:  func(string, error) { e.audited.Add(1) },
	}
	server := grpc.NewServer(
		grpc.UnaryInterceptor(func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
			reply, err := handle(access.With(ctx, who), req)
			return reply, proto.ToStatus(err)
		}),
		grpc.StreamInterceptor(func(srv any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
			return proto.ToStatus(handle(srv, callerStream{stream, who}))
		}))
	rows := registrar{e.master, []grpc.ServiceRegistrar{server}}
	pb.RegisterMasterServer(rows, masterServer{Master: e.master})
	registerRows(rows, server.GetServiceInfo())
	listener := bufconn.Listen(1 << 20)
	go server.Serve(listener)
	conn := must[*grpc.ClientConn](e.t)(grpc.NewClient("passthrough:///master", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) })))
	e.closers = append(e.closers, server.Stop, func() { conn.Close() })
	return &cluster{t: e.t, conn: conn, nodes: e.nodes, master: e.master}
}

func (e *exported) open(as *cluster, hello *pb.Hello) *client {
	e.t.Helper()
	one := as.connect(hello)
	e.closers = append(e.closers, one.vanish)
	return one
}

// resumes reports whether an identity can resume a session.
func (e *exported) resumes(as *cluster, of *client) bool {
	one := as.dial(&pb.Hello{Resume: of.welcome.Session})
	defer one.vanish()
	return (<-one.events).GetWelcome() != nil
}

// invoke sends a copy of a request, with a caller unless it has one, and returns the raw reply.
func (one *client) invoke(method string, req protobuf.Message) (reply []byte, err error) {
	req, service := protobuf.Clone(req), "/distrifs.Master/"
	if field := req.ProtoReflect().Descriptor().Fields().ByName("caller"); field != nil && !req.ProtoReflect().Has(field) {
		req.ProtoReflect().Set(field, protoreflect.ValueOfMessage(one.changes().ProtoReflect()))
	}
	if method == "Reclaim" {
		service = "/distrifs.Recovery/"
	}
	var raw emptypb.Empty
	err = one.c.conn.Invoke(one.c.t.Context(), service+method, req, &raw)
	return raw.ProtoReflect().GetUnknown(), proto.FromStatus(err)
}

func (e *exported) expect(one *client, method string, req protobuf.Message, want proto.Kind) {
	e.t.Helper()
	if _, err := one.invoke(method, req); proto.KindOf(err) != want {
		e.t.Errorf("%s %v: got %v, want %v", method, req, err, want)
	}
}

// writeBack sends one operation on a new stream and returns its outcome.
func (e *exported) writeBack(one *client, change *pb.ChangeBehind) proto.Kind {
	ctx, cancel := context.WithCancel(e.t.Context())
	defer cancel()
	stream := must[pb.Master_ChangeBehindClient](e.t)(one.api().ChangeBehind(ctx))
	_ = stream.Send(&pb.ChangesBehind{Session: one.welcome.Session}) // Recv reports a failure
	for sent := uint64(0); ; {
		progress, err := stream.Recv()
		switch {
		case err != nil:
			return proto.KindOf(proto.FromStatus(err))
		case sent == 0:
			sent = progress.Durable + 1
			_ = stream.Send(&pb.ChangesBehind{First: sent, Changes: []*pb.ChangeBehind{change}, TellDurable: true})
		case progress.Failed != 0 || progress.Durable == sent:
			return proto.Kind(progress.Kind)
		}
	}
}

// describe renders everything in a directory that a request could change.
func (e *exported) describe(dir uint64) (text string) {
	e.master.store.Read(func(st *state.State) {
		text = fmt.Sprint(st.Attr(proto.InodeID(dir)))
		st.ReadDir(proto.InodeID(dir), 0, func(entry state.DirEntry) bool {
			text += string(entry.Name) + fmt.Sprint(st.Attr(entry.Inode))
			st.FileChunks(entry.Inode, 0, 9, func(c state.Chunk) bool { text += fmt.Sprint(c); return true })
			return true
		})
	})
	return text
}

type exportCall struct {
	req    protobuf.Message
	writes bool
}

// calls has a request for every unary RPC about files, on a file and its directory.
func (e *exported) calls(dir uint64, name string, f *pb.CreateReply) map[string]exportCall {
	ino, old, free, attr := f.Attr.Inode, []byte(name), []byte("new"), []byte("user.a")
	lock := &pb.Lock{Inode: ino, Mode: pb.LockMode_LOCK_SHARED}
	calls := map[string]exportCall{
		"StatFS":           {&pb.StatFSRequest{}, false},
		"Lookup":           {&pb.LookupRequest{Parent: dir, Name: old}, false},
		"GetAttr":          {&pb.GetAttrRequest{Inode: ino}, false},
		"ReadDir":          {&pb.ReadDirRequest{Inode: dir}, false},
		"ReadLink":         {&pb.ReadLinkRequest{Inode: ino}, false},
		"GetXattr":         {&pb.GetXattrRequest{Inode: ino, Name: attr}, false},
		"ListXattr":        {&pb.GetAttrRequest{Inode: ino}, false},
		"GetChunkLocation": {&pb.GetChunkLocationRequest{Inode: ino, Count: 1}, false},
		"SetLock":          {&pb.SetLockRequest{Lock: lock}, false},
		"TestLock":         {&pb.TestLockRequest{Lock: lock}, false},
		"HandLocks":        {&pb.HandLocksRequest{Locks: []*pb.Lock{lock}}, false},
		"Release":          {&pb.ReleaseRequest{Accessed: []*pb.Access{{Inode: ino, Sec: 1 << 32}}}, false},
		"ReportCorrupt":    {&pb.ReportCorruptRequest{Chunk: f.Chunk.Chunk, Version: f.Chunk.Version, Node: 1}, false},

		"Open":               {&pb.OpenRequest{Inode: ino, Flags: syscall.O_RDONLY | syscall.O_TRUNC}, true},
		"Acquire":            {&pb.AcquireRequest{Inode: ino, Mode: pb.LeaseMode_LEASE_EXCLUSIVE}, true},
		"Reserve":            {&pb.ReserveRequest{Files: 1}, true},
		"Reclaim":            {&pb.ReclaimRequest{Inode: ino, Expired: 99}, true},
		"Create":             {&pb.CreateRequest{Parent: dir, Name: old, Truncate: true}, true},
		"CreateUnnamed":      {&pb.CreateUnnamedRequest{Parent: dir}, true},
		"Mkdir":              {&pb.MkdirRequest{Parent: dir, Name: free}, true},
		"Mknod":              {&pb.MknodRequest{Parent: dir, Name: free}, true},
		"Symlink":            {&pb.SymlinkRequest{Parent: dir, Name: free, Target: old}, true},
		"Link":               {&pb.LinkRequest{Inode: ino, Parent: dir, Name: free}, true},
		"Unlink":             {&pb.UnlinkRequest{Parent: dir, Name: old}, true},
		"Rmdir":              {&pb.UnlinkRequest{Parent: dir, Name: old}, true},
		"Rename":             {&pb.RenameRequest{Parent: dir, Name: old, NewParent: dir, NewName: free}, true},
		"SetAttr":            {&pb.SetAttrRequest{Inode: ino, Size: new(uint64)}, true},
		"SetXattr":           {&pb.SetXattrRequest{Inode: ino, Name: attr}, true},
		"RemoveXattr":        {&pb.RemoveXattrRequest{Inode: ino, Name: attr}, true},
		"AssignChunk":        {&pb.AssignChunkRequest{Inode: ino, First: 1, Count: 1}, true},
		"Commit":             {&pb.CommitRequest{Inode: ino, Size: 1 << 20}, true},
		"Fallocate":          {&pb.FallocateRequest{Inode: ino, Length: 1 << 30, Hole: true}, true},
		"ReserveSpace":       {&pb.ReserveSpaceRequest{Inode: ino, Chunk: f.Chunk.Chunk, Length: 1}, true},
		"CopyRange":          {&pb.CopyRangeRequest{From: ino, To: ino, ToIndex: 1, Count: 1}, true},
		"ReportChainFailure": {&pb.ReportChainFailureRequest{Inode: ino, Chunk: f.Chunk.Chunk, Version: f.Chunk.Version}, true},
	}
	for _, m := range slices.Concat(pb.Master_ServiceDesc.Methods, pb.Recovery_ServiceDesc.Methods) {
		if _, ok := calls[m.MethodName]; !ok && m.MethodName != "Status" && m.MethodName != "Operate" {
			e.t.Errorf("%s has no request here", m.MethodName)
		}
	}
	return calls
}

// eachID calls fn for the fields of a request that hold an inode or a chunk.
func eachID(m protoreflect.Message, fn func(m protoreflect.Message, field protoreflect.FieldDescriptor)) {
	m.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		switch {
		case field.Message() != nil && field.IsList():
			eachID(value.List().Get(0).Message(), fn)
		case field.Message() != nil:
			eachID(value.Message(), fn)
		case slices.Contains([]protoreflect.Name{"inode", "parent", "new_parent", "from", "to", "chunk"}, field.Name()):
			fn(m, field)
		}
		return true
	})
}

// underReplicated counts the chunks that have lost a replica to a report.
func (e *exported) underReplicated(files ...*pb.CreateReply) (count int) {
	for _, f := range files {
		reply := must[*pb.ChunkLocations](e.t)(e.admin.api().GetChunkLocation(e.t.Context(), &pb.GetChunkLocationRequest{Inode: f.Attr.Inode, Count: 1}))
		if slices.ContainsFunc(reply.Chunks[0].Chain, func(r *pb.Replica) bool { return r.Address == "" }) {
			count++
		}
	}
	return count
}

func TestWhatIsOutsideAnExportDoesNotExist(t *testing.T) {
	withExport(t, func(t *testing.T, e *exported) {
		one, before := e.open(e.as(2, e.subtree()), &pb.Hello{Leases: true}), e.describe(e.out)
		for method, call := range e.calls(e.in, "user", e.user) {
			eachID(call.req.ProtoReflect(), func(m protoreflect.Message, field protoreflect.FieldDescriptor) {
				inside, outside := m.Get(field), e.file.Attr.Inode
				defer m.Set(field, inside)
				if field.Name() == "chunk" {
					outside = e.file.Chunk.Chunk
				} else if inside.Uint() == e.in {
					outside = e.out
				}
				answer := func(id uint64) string {
					m.Set(field, protoreflect.ValueOfUint64(id))
					reply, err := one.invoke(method, call.req)
					return fmt.Sprint(proto.KindOf(err), reply)
				}
				if got, want := answer(outside), answer(9999); got != want {
					t.Errorf("%s.%s: outside gives %s, and nonexistent %s", method, field.Name(), got, want)
				}
			})
		}
		if after := e.describe(e.out); after != before || e.underReplicated(e.file) > 0 || e.audited.Load() == 0 {
			t.Errorf("with %d audit records, /out changed from\n%s\nto\n%s", e.audited.Load(), before, after)
		}
		exclusive := &pb.Lock{Inode: e.file.Attr.Inode, Mode: pb.LockMode_LOCK_EXCLUSIVE}
		e.expect(e.admin, "SetLock", &pb.SetLockRequest{Lock: exclusive}, proto.OK)
		e.expect(one, "Commit", &pb.CommitRequest{Inode: e.user.Attr.Inode, Chunks: []uint64{e.file.Chunk.Chunk}}, proto.NotFound)
		e.expect(one, "Operate", &pb.OperateRequest{}, proto.NotPermitted)
		e.expect(one, "SetAttr", &pb.SetAttrRequest{Inode: e.secret.Attr.Inode, Size: new(uint64)}, proto.OK)
	})
}

func TestDotDotStaysInTheExport(t *testing.T) {
	withExport(t, func(t *testing.T, e *exported) {
		one := e.open(e.as(2, e.subtree()), &pb.Hello{Leases: true})
		sub := one.mkdir(e.in, "sub").Attr.Inode
		created := must[*pb.CreateReply](t)(one.api().Create(t.Context(), &pb.CreateRequest{Caller: one.changes(), Parent: e.in, Name: []byte("..")}))
		page := must[*pb.ReadDirReply](t)(one.api().ReadDir(t.Context(), &pb.ReadDirRequest{Caller: one.asks(), Inode: sub, Also: []uint64{e.out, 1, e.in}}))
		if len(page.Also) != 1 {
			t.Fatalf("listed also %v", page.Also)
		}
		for what, got := range map[string]uint64{
			"the root": one.welcome.Root, "lookup": one.lookup(e.in, "..").Attr.Inode, "from below": one.lookup(sub, "..").Attr.Inode,
			"create": created.Attr.Inode, "listed also": page.Also[0].Inode, "its parent": page.Also[0].Parent,
		} {
			if got != e.in {
				t.Errorf("%s: inode %d, want %d", what, got, e.in)
			}
		}
		if _, err := e.export("/in/nested"); proto.KindOf(err) != proto.NotFound {
			t.Errorf("export of a missing directory: %v", err)
		}
	})
}

func TestAReadOnlyExportChangesNothing(t *testing.T) {
	withExport(t, func(t *testing.T, e *exported) {
		export := e.subtree()
		export.ReadOnly = true
		one, before := e.open(e.as(2, export), &pb.Hello{Leases: true}), e.describe(e.in)
		for method, call := range e.calls(e.in, "user", e.user) {
			if _, err := one.invoke(method, call.req); (proto.KindOf(err) == proto.ReadOnly) != call.writes {
				t.Errorf("%s: %v", method, err)
			}
		}
		page := must[*pb.ReadDirReply](t)(one.api().ReadDir(t.Context(), &pb.ReadDirRequest{Caller: one.asks(), Inode: e.in, Attrs: true, Alone: true}))
		if len(page.Grants.Exclusive) > 0 || len(page.Grants.Shared) != 4 {
			t.Errorf("granted %v", page.Grants)
		}
		if kind := e.writeBack(one, &pb.ChangeBehind{Kind: pb.ChangeBehind_COMMIT, Inode: e.user.Attr.Inode, Size: 999}); kind != proto.ReadOnly {
			t.Errorf("write-back: %v", kind)
		}
		if after := e.describe(e.in); after != before || e.underReplicated(e.user) > 0 {
			t.Errorf("changed from\n%s\nto\n%s", before, after)
		}
	})
}

// claim resumes a session after a restart, and states that it has the files open, locked and leased.
func (e *exported) claim(export *pb.Export, files ...*pb.CreateReply) *client {
	one := e.open(e.as(2, export), &pb.Hello{Leases: true})
	hello := &pb.Hello{Resume: one.welcome.Session, Leases: true}
	for _, f := range files {
		ino := f.Attr.Inode
		hello.Open, hello.OpenedHere = append(hello.Open, &pb.OpenCount{Inode: ino, Count: 1}), append(hello.OpenedHere, ino)
		hello.Exclusive, hello.Locks = append(hello.Exclusive, ino), append(hello.Locks, &pb.Lock{Inode: ino, Mode: pb.LockMode_LOCK_EXCLUSIVE})
	}
	e.crash(1)
	admin := e.open(e.as(1, nil), &pb.Hello{Resume: e.admin.welcome.Session})
	admin.sequence, e.admin = e.admin.sequence, admin
	return e.open(e.as(2, export), hello)
}

func TestClaimsOutsideAnExportAreDropped(t *testing.T) {
	withExport(t, func(t *testing.T, e *exported) {
		one, outside := e.claim(e.subtree(), e.user, e.file), e.file.Attr.Inode
		one.tells(&pb.Returned{OpenedHere: []uint64{outside}})
		synctest.Wait()
		if s := e.status().Sessions[1]; s.OpenFiles != 2 || s.Identity != "id2" { // one open, and one delegated
			t.Errorf("the session is %v", s)
		}
		e.expect(e.admin, "SetLock", &pb.SetLockRequest{Lock: &pb.Lock{Inode: outside, Mode: pb.LockMode_LOCK_EXCLUSIVE}}, proto.OK)
		for ino, want := range map[uint64]proto.Kind{outside: proto.Stale, e.user.Attr.Inode: proto.OK} {
			if kind := e.writeBack(one, &pb.ChangeBehind{Kind: pb.ChangeBehind_COMMIT, Inode: ino, Size: 999}); kind != want {
				t.Errorf("write-back to inode %d: %v, want %v", ino, kind, want)
			}
		}
	})
}

// A master that grants no leases accepts write-back without one.
func TestWriteBackIsConfinedWithoutLeases(t *testing.T) {
	withExport(t, func(t *testing.T, e *exported) {
		export := e.subtree()
		export.RootSquash, e.cfg.LeaseTime = true, 0
		one, name := e.claim(export), []byte("user")
		for _, c := range []struct {
			change *pb.ChangeBehind
			want   proto.Kind
		}{
			{&pb.ChangeBehind{Kind: pb.ChangeBehind_UNLINK, Parent: e.out, Name: []byte("file")}, proto.Stale},
			{&pb.ChangeBehind{Kind: pb.ChangeBehind_LINK, Inode: e.file.Attr.Inode, Parent: e.in, Name: []byte("new")}, proto.Stale},
			{&pb.ChangeBehind{Kind: pb.ChangeBehind_RENAME, Parent: e.in, Name: name, NewParent: e.out, NewName: name}, proto.Stale},
			{&pb.ChangeBehind{Kind: pb.ChangeBehind_COMMIT, Inode: e.roots.Attr.Inode, Size: 999}, proto.Access},
			{&pb.ChangeBehind{Kind: pb.ChangeBehind_SET_ATTR, Inode: e.roots.Attr.Inode, Set: proto.BehindMode}, proto.NotPermitted},
			{&pb.ChangeBehind{Kind: pb.ChangeBehind_UNLINK, Parent: e.in, Name: name}, proto.OK},
		} {
			if kind := e.writeBack(one, c.change); kind != c.want {
				t.Errorf("%v: %v, want %v", c.change, kind, c.want)
			}
		}
	})
}

func TestASquashedClientCannotActAsRoot(t *testing.T) {
	withExport(t, func(t *testing.T, e *exported) {
		e.chmod(e.in, 0o755, 0)
		one, before := e.claim(&pb.Export{Path: "/", RootSquash: true}, e.roots, e.secret), e.describe(e.in)
		caller := &pb.Caller{Session: one.welcome.Session, Groups: []uint32{0}, Privileges: 0xff}
		for method, call := range e.calls(e.in, "roots", e.roots) {
			call.req.ProtoReflect().Set(call.req.ProtoReflect().Descriptor().Fields().ByName("caller"), protoreflect.ValueOfMessage(caller.ProtoReflect()))
			if method == "Release" || method == "Reserve" { // readers move access times, and reserving is harmless
				continue
			}
			if _, err := one.invoke(method, call.req); call.writes && err == nil {
				t.Errorf("%s succeeded", method)
			}
		}
		secret, user := e.secret.Attr.Inode, e.user.Attr.Inode
		e.expect(one, "SetAttr", &pb.SetAttrRequest{Caller: caller, Inode: e.roots.Attr.Inode, Size: new(uint64)}, proto.Access)
		e.expect(one, "Open", &pb.OpenRequest{Caller: caller, Inode: secret}, proto.Access)
		e.expect(one, "GetChunkLocation", &pb.GetChunkLocationRequest{Caller: caller, Inode: secret, Count: 1}, proto.Access)
		e.expect(one, "CopyRange", &pb.CopyRangeRequest{Caller: caller, From: secret, To: user, Count: 1}, proto.Access)
		e.expect(one, "SetAttr", &pb.SetAttrRequest{Caller: caller, Inode: user, Uid: new(uint32)}, proto.NotPermitted)
		e.expect(one, "SetXattr", &pb.SetXattrRequest{Caller: caller, Inode: user, Name: []byte(proto.CapabilityXattr)}, proto.NotPermitted)
		one.unasked() // it has no lease on root's files that the following would recall
		if after := e.describe(e.in); after != before || e.underReplicated(e.roots, e.secret) > 0 {
			t.Errorf("changed from\n%s\nto\n%s", before, after)
		}
		e.expect(one, "SetAttr", &pb.SetAttrRequest{Caller: caller, Inode: user, Size: new(uint64)}, proto.OK)

		open := e.admin.mkdir(e.out, "open").Attr.Inode
		e.chmod(open, 0o777, 0)
		e.expect(one, "Mknod", &pb.MknodRequest{Caller: caller, Parent: open, Name: []byte("disk"), Mode: posix.TypeBlock, Rdev: 1}, proto.NotPermitted)
		reserved := must[*pb.ReserveReply](t)(one.api().Reserve(t.Context(), &pb.ReserveRequest{Caller: caller, Files: 1}))
		linked := must[*pb.AttrReply](t)(one.api().Link(t.Context(), &pb.LinkRequest{Caller: caller, Inode: reserved.Files[0], Parent: open, Name: []byte("linked")}))
		for _, attr := range []*pb.Attr{linked.Attr, one.mkdir(open, "made").Attr} {
			if attr.Uid != posix.Nobody || attr.Gid != posix.Nobody {
				t.Errorf("created %v", attr)
			}
		}
	})
}

// rights verifies the tokens of a location as a chunkserver would.
func (e *exported) rights(identity uint64, l *pb.ChunkLocation) (rights string) {
	a := auth.ChunkAccess{
		Identity: identity, Chunk: e.master.store.Config().Cluster.ChunkUUID(proto.ChunkID(l.Chunk)), Version: proto.Version(l.Version),
	}
	for i, hop := range l.Chain {
		if i == 0 {
			a.Head = proto.NodeID(hop.Node)
		} else {
			a.Hops = auth.AppendHop(a.Hops, proto.NodeID(hop.Node), hop.Address)
		}
	}
	if a.Right = proto.RightRead; e.keys.Verify(proto.ChunkTokenOf(l.ReadToken), a) {
		rights += "r"
	}
	if a.Right = proto.RightWrite; e.keys.Verify(proto.ChunkTokenOf(l.ChainToken), a) {
		rights += "w"
	}
	return rights
}

func TestTokensAllowWhatTheExportAllows(t *testing.T) {
	withExport(t, func(t *testing.T, e *exported) {
		source, shared := e.add(e.in, "source", 0o666, 0), e.add(e.in, "shared", 0o666, 0)
		reflink := func(to *pb.CreateReply, want proto.Kind) {
			t.Helper()
			attr := e.master.store.Attr(proto.InodeID(source.Attr.Inode))
			e.expect(e.admin, "CopyRange", &pb.CopyRangeRequest{
				From: source.Attr.Inode, FromChange: attr.Change, To: to.Attr.Inode, Count: 1, Size: attr.Size,
			}, want)
		}
		// Holders of write tokens for the source could change these targets.
		reflink(e.secret, proto.Busy)
		reflink(e.add(e.out, "other", 0o666, 0), proto.Busy)
		reflink(shared, proto.OK)

		for i, c := range []struct {
			export *pb.Export
			want   string
		}{
			{nil, "map[roots:rw secret:rw shared:r source:r user:rw]"},
			{&pb.Export{ReadOnly: true}, "map[roots:r secret:r shared:r source:r user:r]"},
			{&pb.Export{RootSquash: true}, "map[roots:r secret: shared:r source:r user:rw]"},
		} {
			id, got := uint64(10+i), map[string]string{}
			one := e.open(e.as(id, c.export), &pb.Hello{})
			page := must[*pb.ReadDirReply](t)(one.api().ReadDir(t.Context(), &pb.ReadDirRequest{Caller: one.asks(), Inode: e.in, Attrs: true, First: true}))
			entries := must[*listing.Reader](t)(listing.Read(page.Entries))
			for entry := new(listing.Entry); entries.Next(entry); {
				first := must[*pb.AttrReply](t)(one.api().Lookup(t.Context(), &pb.LookupRequest{Parent: e.in, Name: entry.Name, First: true})).First
				rights := e.rights(id, first)
				got[string(entry.Name)] = rights
				listed := e.rights(id, &pb.ChunkLocation{Chunk: entry.First.Chunk, Version: entry.First.Version, ReadToken: entry.First.Token[:]})
				if listed != strings.TrimSuffix(rights, "w") || e.rights(id+1, first) != "" || entry.Attr.Volume != e.volume {
					t.Errorf("%v: %s is listed with %q in volume %d", c.export, entry.Name, listed, entry.Attr.Volume)
				}
			}
			if fmt.Sprint(got) != c.want {
				t.Errorf("%v: rights %v, want %s", c.export, got, c.want)
			}
		}
		one := e.open(e.as(2, e.subtree()), &pb.Hello{})
		report := &pb.ReportChainFailureRequest{Inode: e.user.Attr.Inode, Chunk: source.Chunk.Chunk}
		e.expect(one, "ReportChainFailure", report, proto.NotFound)
		report.Inode = shared.Attr.Inode
		e.expect(one, "ReportChainFailure", report, proto.OK)
	})
}

func TestSessionsAndTombstonesBelongToOneIdentity(t *testing.T) {
	withExport(t, func(t *testing.T, e *exported) {
		ino := e.user.Attr.Inode
		victim := e.open(e.as(2, e.subtree()), &pb.Hello{Leases: true})
		must[*pb.AcquireReply](t)(victim.acquire(ino, pb.LeaseMode_LEASE_EXCLUSIVE))
		unbound := e.open(e.cluster, &pb.Hello{})
		for _, stranger := range []*cluster{e.as(3, e.subtree()), e.as(1, nil), e.cluster} {
			borrower := &client{c: stranger, welcome: victim.welcome}
			e.expect(borrower, "Commit", &pb.CommitRequest{Inode: ino}, proto.SessionExpired)
			if e.writeBack(borrower, &pb.ChangeBehind{Kind: pb.ChangeBehind_COMMIT, Inode: ino}) != proto.SessionExpired || e.resumes(stranger, victim) {
				t.Error("a stranger has used the session")
			}
		}
		if e.resumes(e.as(3, e.subtree()), unbound) || !e.resumes(e.as(4, nil), unbound) || e.resumes(e.as(5, nil), unbound) {
			t.Error("a session without credentials goes to the first unrestricted identity only")
		}

		victim.vanish()
		time.Sleep(time.Minute)
		e.crash(1)
		e.open(e.as(1, nil), &pb.Hello{Resume: e.admin.welcome.Session})
		reclaim := &pb.ReclaimRequest{Expired: victim.welcome.Session, Inode: ino, Change: e.master.store.Attr(proto.InodeID(ino)).Change}
		e.expect(e.open(e.as(3, e.subtree()), &pb.Hello{Leases: true}), "Reclaim", reclaim, proto.Stale)
		owner := e.open(e.as(2, e.subtree()), &pb.Hello{Leases: true})
		e.expect(owner, "Reclaim", reclaim, proto.OK)
		reclaim.Inode, reclaim.Change = e.file.Attr.Inode, e.master.store.Attr(proto.InodeID(e.file.Attr.Inode)).Change
		e.expect(owner, "Reclaim", reclaim, proto.Stale)
	})
}

func TestExportRecallsLeasesFirst(t *testing.T) {
	withExport(t, func(t *testing.T, e *exported) {
		holder := e.open(e.as(2, nil), &pb.Hello{Leases: true})
		ino := e.file.Attr.Inode
		must[*pb.AcquireReply](t)(holder.acquire(ino, pb.LeaseMode_LEASE_EXCLUSIVE))
		e.admin.mkdir(e.out, "empty")
		must[uint32](t)(e.export("/out/empty/"))
		if must[uint32](t)(e.export("/out/../in")) != e.volume {
			t.Error("a second export made another volume")
		}
		holder.unasked()

		if _, err := e.export("/out"); proto.KindOf(err) != proto.Busy {
			t.Errorf("with a lease outstanding: %v", err)
		}
		var volume uint32
		done := later(func() { volume, _ = e.export("/out") })
		stillWaits(t, done)
		if grants := holder.lookup(e.in, "user").Grants; grants != nil {
			t.Errorf("granted %v meanwhile", grants)
		}
		holder.answers(holder.recall())
		<-done
		if reply := holder.lookup(e.out, "file"); volume == 0 || reply.Attr.Volume != volume || reply.Grants == nil {
			t.Errorf("after making volume %d: %v", volume, reply)
		}
	})
}

func TestExportSaysWhyItRefuses(t *testing.T) {
	withExport(t, func(t *testing.T, e *exported) {
		e.expect(e.admin, "Link", &pb.LinkRequest{Inode: e.file.Attr.Inode, Parent: 1, Name: []byte("link")}, proto.OK)
		e.expect(e.admin, "Symlink", &pb.SymlinkRequest{Parent: 1, Name: []byte("symlink"), Target: []byte("in")}, proto.OK)
		for path, want := range map[string]string{
			"/out": `hard links outside it: ["file"]`, "in": "absolute", "/symlink": "symbolic link", "/link": "not a directory",
		} {
			if _, err := e.export(path); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want %q", path, err, want)
			}
		}
	})
}

func TestARestrictedClientCannotDeclareTheMasterStale(t *testing.T) {
	withExport(t, func(t *testing.T, e *exported) {
		liar := e.as(2, e.subtree()).dial(&pb.Hello{Epoch: e.admin.welcome.Epoch, LogIndex: 1 << 60})
		defer liar.vanish()
		if event, ok := <-liar.events; ok {
			t.Errorf("it received %v", event)
		}
		e.expect(e.admin, "GetAttr", &pb.GetAttrRequest{Inode: e.in}, proto.OK)
	})
}
