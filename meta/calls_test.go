package meta_test

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/meta"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestCarriedCallsAreCheckedAndMeasured(t *testing.T) {
	t.Parallel()
	ctx, dir, laptop, metrics := t.Context(), t.TempDir(), t.TempDir(), prometheus.NewRegistry()
	noError(auth.Found(auth.FoundOptions{MasterDir: credentialsOf(dir), AdminDir: credentialsOf(dir)}))
	s := serveOnLoopback(t, meta.Config{Dir: dir, Metrics: metrics})
	admin := s.admin()
	noError(s.join(s.token(admin, &pb.CreateTokenRequest{Role: "client", Name: "laptop"}), laptop))
	stream := noError(pb.NewCallsClient(s.as(laptop, auth.RoleClient)).Carry(ctx))
	noError(stream.Recv())
	var tag uint64
	call := func(method string, request protobuf.Message) (*pb.CallReply, error) {
		tag++
		_ = stream.Send(&pb.CallBatch{Calls: []*pb.CallRequest{{Tag: tag, Method: method, Body: noError(protobuf.Marshal(request))}}})
		return stream.Recv() // which has the error of Send
	}
	lookup := &pb.LookupRequest{Parent: uint64(proto.RootInode), Name: []byte("absent")}

	failures := func() int {
		for _, family := range noError(metrics.Gather()) {
			if family.GetName() == "distrifs_master_request_errors_total" {
				return len(family.Metric)
			}
		}
		return 0
	}
	before := failures()
	if reply := noError(call(pb.Master_Lookup_FullMethodName, lookup)); proto.Kind(reply.Failure.GetKind()) != proto.NotFound {
		t.Errorf("a lookup of an absent name: %v", reply)
	}
	if after := failures(); after != before+1 {
		t.Errorf("%d kinds of failures were counted before the lookup, and %d after it", before, after)
	}
	for _, method := range []string{pb.Master_Status_FullMethodName, pb.Security_CreateToken_FullMethodName, pb.Master_Session_FullMethodName, ""} {
		if reply := noError(call(method, &pb.StatusRequest{})); !reply.Declined {
			t.Errorf("%q was carried: %v", method, reply)
		}
	}
	noError(admin.RevokeIdentity(ctx, &pb.RevokeRequest{Name: "laptop"}))
	if reply, err := call(pb.Master_Lookup_FullMethodName, lookup); err == nil && proto.Kind(reply.Failure.GetKind()) != proto.Unauthenticated {
		t.Errorf("a lookup after the revocation: %v", reply)
	}
}
