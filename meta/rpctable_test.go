package meta

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	protobuf "google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/meta/internal/access"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto/listing"
	"github.com/distrifs/distrifs/proto/pb"
)

// These tests check the rows of rpctable.go against the protobuf descriptors, so a new RPC or a new
// field fails them until its row deals with it.

// allMethods returns the RPCs of the protocol by their full names.
func allMethods() map[string]protoreflect.MethodDescriptor {
	methods := map[string]protoreflect.MethodDescriptor{}
	protoregistry.GlobalFiles.RangeFilesByPackage("distrifs", func(file protoreflect.FileDescriptor) bool {
		for s := range file.Services().Len() {
			service := file.Services().Get(s)
			for m := range service.Methods().Len() {
				method := service.Methods().Get(m)
				methods[fmt.Sprintf("/%s/%s", service.FullName(), method.Name())] = method
			}
		}
		return true
	})
	return methods
}

// filled returns a message in which every nested message exists, every list has one element, and
// every uint64 has the given value.
func filled(desc protoreflect.MessageDescriptor, number uint64) protobuf.Message {
	kind, _ := protoregistry.GlobalTypes.FindMessageByName(desc.FullName())
	m := kind.New()
	fill(m, number, nil)
	return m.Interface()
}

func fill(m protoreflect.Message, number uint64, around []protoreflect.MessageDescriptor) {
	around = append(around, m.Descriptor())
	for i := range m.Descriptor().Fields().Len() {
		switch field := m.Descriptor().Fields().Get(i); {
		case field.IsMap():
		case field.Message() != nil && slices.Contains(around[:len(around)-1], field.Message()): // one level of recursion
		case field.Message() != nil && field.IsList():
			fill(m.Mutable(field).List().AppendMutable().Message(), number, around)
		case field.Message() != nil:
			fill(m.Mutable(field).Message(), number, around)
		case isUint64(field) && field.IsList():
			m.Mutable(field).List().Append(protoreflect.ValueOfUint64(number))
		case isUint64(field):
			m.Set(field, protoreflect.ValueOfUint64(number))
		}
	}
}

func isUint64(field protoreflect.FieldDescriptor) bool {
	return field.Kind() == protoreflect.Uint64Kind || field.Kind() == protoreflect.Fixed64Kind
}

// eachValue visits the values in a message at every depth. A path looks like "items.parent".
func eachValue(m protoreflect.Message, prefix string, visit func(path string, field protoreflect.FieldDescriptor, v protoreflect.Value)) {
	m.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		path, values := prefix+string(field.Name()), []protoreflect.Value{value}
		if field.IsList() {
			values = nil
			for i := range value.List().Len() {
				values = append(values, value.List().Get(i))
			}
		}
		for _, v := range values {
			if visit(path, field, v); field.Message() != nil {
				eachValue(v.Message(), path+".", visit)
			}
		}
		return true
	})
}

func TestEveryRPCHasARowAndAHandler(t *testing.T) {
	withExport(t, func(t *testing.T, e *exported) {
		methods, services := allMethods(), e.master.server.GetServiceInfo()
		for name := range rpcs {
			if methods[name] == nil {
				t.Errorf("%s has a row but does not exist", name)
			}
		}
		for name, method := range methods {
			row, ok := rpcs[name]
			served := services[string(method.Parent().FullName())].Methods
			if !ok || !slices.ContainsFunc(served, func(m grpc.MethodInfo) bool { return m.Name == string(method.Name()) }) {
				t.Errorf("%s has no row or is not registered", name)
				continue
			}
			req, reply := filled(method.Input(), 1), filled(method.Output(), 1)
			if row.call != ownServer && fmt.Sprintf("%T", row.call.newRequest()) != fmt.Sprintf("%T", req) {
				t.Errorf("the row of %s takes a %T", name, row.call.newRequest())
			}
			if row.audit == nil {
				if slices.Equal(row.roles, adminRole) {
					t.Errorf("%s is for administrators only, but is not audited", name)
				}
			} else if a := row.audit(auditedCall{t.Context(), e.master, name, req, reply}); strings.Contains(a.object, "%!") {
				t.Errorf("the audit text of %s is %q", name, a.object)
			}
		}
	})
}

func TestAnRPCWithoutARowIsRefused(t *testing.T) {
	for phase := range pb.SecurityPhase_name {
		peers := []*auth.Peer{nil}
		for _, role := range auth.Roles {
			peers = append(peers, &auth.Peer{Role: role})
		}
		for _, peer := range peers {
			if rpcs["/distrifs.Master/Unknown"].allows(peer, pb.SecurityPhase(phase)) == nil {
				t.Errorf("%+v may call it in phase %d", peer, phase)
			}
		}
	}
}

// notIDs are the names of the uint64 fields of requests that hold neither an inode nor a chunk.
var notIDs = strings.Fields(`
	after attempts bytes change cookie end end_block epoch expired first first_block from_change
	from_index inodes journal lag_ms length max_bytes max_inodes need_bytes next_count next_length
	next_start next_stride number offset owner reserved_chunks restored sequence session size start
	ticket to_index unnamed version want_bytes want_inodes`)

// checkedLater gives the reason for each inode or chunk that confinement leaves in a request.
var checkedLater = map[string]string{
	"Release.closed.inode": "it affects only the session's own opens",
	"Acquire.chunks.inode": "the handler reads only the range",
	"Commit.chunks":        "the state checks that they are the file's",
	"Reclaim.chunks":       "the session only becomes a writer of uncommitted chunks, and gets no token",
	"ReportSyncs.freed":    "the reply says only whether a power cut has discarded that chunk",
	"RemoveTree.inode":     "the handler only compares it with the entry",
	"Untrash.items.inode":  "State.MayUseTrash checks the export",
	"PurgeTrash.read_only": "it only keeps the purge out of directories",
	"PurgeOwn.read_only":   "it only keeps the purge out of directories",
	"Untrash.needs.inode":  "State.MayUseTrash checks the export",

	"Untrash.read_only":        "it can only make the handler refuse",
	"UntrashBelow.read_only":   "it can only make the handler refuse",
	"PreviewUntrash.read_only": "it can only make the handler refuse",

	"UntrashBelow.items.inode":   "State.MayUseTrash checks the export",
	"UntrashBelow.needs.inode":   "State.MayUseTrash checks the export",
	"PreviewUntrash.items.inode": "State.MayUseTrash checks the export",
	"PreviewUntrash.needs.inode": "State.MayUseTrash checks the export",

	"DiffChunks.old":  "State.DiffChunks checks the volume",
	"DiffChunks.new":  "State.DiffChunks checks the volume",
	"DiffChunks.from": "it is an index",

	"ListReflinks.old":    "State.ListReflinks checks the volume",
	"ListReflinks.new":    "State.ListReflinks checks the volume",
	"ListReflinks.from":   "it is an index",
	"FindReflinks.chunks": "they are only compared with those in a snapshot of the volume",
}

// selfConfined are the streams of clients that use package access themselves, or carry other calls.
var selfConfined = []string{pb.Master_Session_FullMethodName, pb.Master_ChangeBehind_FullMethodName, pb.Calls_Carry_FullMethodName}

func TestEveryInodeInARequestIsConfined(t *testing.T) {
	withExport(t, func(t *testing.T, e *exported) {
		who, outside := &access.Caller{Identity: 2, Export: e.subtree()}, e.file.Attr.Inode
		for name, method := range allMethods() {
			row, req := rpcs[name], filled(method.Input(), outside)
			if !slices.Contains(row.roles, auth.RoleClient) || slices.Contains(selfConfined, name) {
				continue
			}
			var err error
			if row.call != ownServer {
				e.master.store.Read(func(st *state.State) { err = who.Confine(st, req, row.call.confine) })
			} else if slices.Equal(row.roles, fileRoles) {
				t.Errorf("%s is about files, but is not confined", name)
			}
			eachValue(req.ProtoReflect(), string(method.Name())+".", func(path string, field protoreflect.FieldDescriptor, v protoreflect.Value) {
				if err == nil && isUint64(field) && v.Uint() == outside && !slices.Contains(notIDs, string(field.Name())) && checkedLater[path] == "" {
					t.Errorf("%s can name something outside the export; confine it in its row, or add it to notIDs", path)
				}
			})
		}
	})
}

func TestEveryChunkInAReplyGetsAToken(t *testing.T) {
	who := &access.Caller{Identity: 7, Keys: auth.NewTokenKeys([]*pb.NodeSecurity_TokenKey{{Generation: 1, Key: []byte("key")}})}
	for name, method := range allMethods() {
		reply, hasToken := filled(method.Output(), 1), map[string]func() bool{}
		check := func(path string, m protoreflect.Message) {
			switch m := m.Interface().(type) {
			case *pb.ChunkLocation:
				hasToken[path] = func() bool { return len(m.ReadToken) > 0 && len(m.ChainToken) > 0 }
			case *pb.Entries:
				m.Reset()
				m.Attrs = true
				listing.Add(m, &listing.Entry{Name: []byte("f"), Inode: 2, Attr: &pb.Attr{Inode: 2}, First: listing.First{Chunk: 1, Version: 1}})
				hasToken[path] = func() bool { return len(m.ReadTokens) > 0 }
			}
		}
		check("the reply", reply.ProtoReflect())
		eachValue(reply.ProtoReflect(), "", func(path string, field protoreflect.FieldDescriptor, v protoreflect.Value) {
			if field.Message() != nil {
				check(path, v.Message())
			}
		})
		if call := rpcs[name].call; call != ownServer {
			call.chunks(access.Issuer{Caller: who}, filled(method.Input(), 1), reply)
		}
		for path, ok := range hasToken {
			if !ok() {
				t.Errorf("%s: %s has no token", name, path)
			}
		}
	}
}

func TestConfinementAndTokensAllocateNothingOfTheirOwn(t *testing.T) {
	withExport(t, func(t *testing.T, e *exported) {
		who, call := &access.Caller{Identity: 2, Export: e.subtree()}, rpcs[pb.Master_Lookup_FullMethodName].call
		req, reply := &pb.LookupRequest{Parent: e.in}, &pb.AttrReply{First: &pb.ChunkLocation{}}
		allocations := testing.AllocsPerRun(1000, func() {
			e.master.store.Read(func(st *state.State) { _ = who.Confine(st, req, call.confine) })
			call.chunks(access.Issuer{Caller: who, Store: e.master.store, CheckLocks: true}, req, reply)
		})
		if allocations > 0 {
			t.Errorf("%v allocations for each call", allocations)
		}
	})
}
