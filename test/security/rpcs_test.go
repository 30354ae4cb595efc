package security

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	protobuf "google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// rpcTable says who may make each call. It restates meta/rpctable.go on purpose. Besides the roles, the
// callers are: plaintext, TLS without a certificate (anonymous), revoked, and another cluster's
// administrator (foreign). The client has no --manage token.
var rpcTable = map[string]string{
	"client admin": `Master/Session Master/Lookup Master/GetAttr Master/SetAttr Master/ReadDir Master/ReadLink
		Master/Create Master/CreateUnnamed Master/Mkdir Master/Mknod Master/Symlink Master/Link Master/Unlink
		Master/Rmdir Master/Rename Master/GetXattr Master/ListXattr Master/SetXattr Master/RemoveXattr
		Master/StatFS Master/Open Master/Release Master/SetLock Master/TestLock Master/HandLocks Master/Acquire
		Master/Reserve Master/ReserveSpace Master/ChangeBehind Master/GetChunkLocation Master/AssignChunk Master/Commit
		Master/Fallocate Master/ReportChainFailure Master/ReportCorrupt Master/CopyRange Recovery/Reclaim Syncs/ReportSyncs
		Syncs/PushSize Policies/SetPolicy Policies/GetPolicy Calls/Carry
		Volumes/GetVolume Volumes/ListVolumes Spaces/ReportSpace Volumes/SetQuota Credit/Borrow Credit/Return
		Trash/ListTrash Trash/Untrash Trees/RemoveTree Flags/SetFlags
		SnapshotAdmin/ListSnapshots Previews/PreviewLoss Previews/PreviewUntrash
		SelfService/Inspect SelfService/UntrashBelow SelfService/PurgeOwn
		SnapshotAdmin/LockVolume SnapshotAdmin/UnlockVolume
		Mirrors/GetMirrors Mirrors/SetMirror Mirrors/UpdateMirror Mirrors/PinSnapshot Losses/ListLost`,
	"admin viewer": `Master/Status Monitor/Activity Monitor/WebLogin Diagnosis/Top`,
	"admin": `Master/Operate Master/Fsck Masters/Remove Masters/Transfer
		Backups/Backup Backups/WriteOff Backups/PurgeQuarantine Monitor/EndSession Diagnosis/LimitSession
		Inquiries/ListLocks Inquiries/FindFiles Disks/DecommissionDisk
		Volumes/MakeVolume Trash/SetTrash Trash/PurgeTrash SnapshotDiff/DiffSnapshots
		SnapshotAdmin/CreateSnapshot SnapshotAdmin/DeleteSnapshot SnapshotAdmin/SetSchedule
		SnapshotAccess/SetSnapshotAccess Restores/CheckQuotas Restores/CopyPolicy
		Reflinks/ListReflinks Reflinks/FindReflinks
		Mirrors/LocatePaths Mirrors/DiffChunks Schedules/SetScheduleAt Dissolutions/DissolveVolume`,
	"admin master": `Security/CreateToken Security/ListTokens Security/RevokeToken Security/ListIdentities
		Security/RevokeIdentity Security/RotateCA Security/ContinueSecuring`,
	"master":                                 `Masters/Join Peers/Exchange Peers/Install Handover/Follow`,
	"chunkserver":                            `DataNodes/RegisterDataNode DataNodes/Heartbeat DataNodes/BlockReport`,
	"client admin master chunkserver viewer": `Masters/Watch Masters/List Enrollment/Renew Setup/Preflight`,
	"client admin master chunkserver viewer anonymous revoked foreign": `Enrollment/Enroll`,
	"": `Security/BeginSecuring`,
}

func allRPCs() (methods []string) {
	protoregistry.GlobalFiles.RangeFilesByPackage("distrifs", func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for k := range service.Methods().Len() {
				methods = append(methods, fmt.Sprintf("%s/%s", service.Name(), service.Methods().Get(k).Name()))
			}
		}
		return true
	})
	return methods
}

// dialStandardTLS connects as a program in any language would, with a credentials file or none.
func dialStandardTLS(t *testing.T, address, file string) *grpc.ClientConn {
	config := &tls.Config{InsecureSkipVerify: true}
	if file != "" {
		pair, err := tls.LoadX509KeyPair(file, file)
		expect.NoError(t, err)
		config.Certificates = []tls.Certificate{pair}
	}
	return dialTransport(t, address, credentials.NewTLS(config))
}

func dialTransport(t *testing.T, address string, transport credentials.TransportCredentials) *grpc.ClientConn {
	conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(transport), grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
	expect.NoError(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

// probeRPC sends a request that changes nothing, and returns the first answer.
func probeRPC(ctx context.Context, conn *grpc.ClientConn, method string) error {
	ctx, cancel := context.WithTimeout(ctx, cluster.StopLimit)
	defer cancel()
	var request protobuf.Message = &emptypb.Empty{}
	if method == "Security/RotateCA" {
		request = &pb.RotateCARequest{Generation: 1}
	}
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/distrifs."+method)
	if err == nil {
		_, _ = stream.SendMsg(request), stream.CloseSend() // RecvMsg has their errors
		err = stream.RecvMsg(&emptypb.Empty{})
	}
	if err == io.EOF {
		return nil
	}
	return proto.FromStatus(err)
}

func TestEveryRPCAgainstEveryRole(t *testing.T) {
	c := cluster.Start(t, cluster.Options{Secure: true, Chunkservers: 1, Memory: true})
	address, foreign := c.MasterList(), t.TempDir()
	if _, err := auth.Found(auth.FoundOptions{MasterDir: foreign, AdminDir: foreign}); err != nil {
		t.Fatal(err)
	}
	callers := map[string]*grpc.ClientConn{
		"plaintext": dialTransport(t, address, insecure.NewCredentials()),
		"anonymous": dialStandardTLS(t, address, ""),
		"foreign":   dialStandardTLS(t, address, auth.File(foreign, auth.RoleAdmin)),
		"revoked":   dialStandardTLS(t, address, auth.File(c.Join("gone", auth.RoleAdmin, nil), auth.RoleAdmin)),
	}
	c.Tool("identities", "revoke", "gone").Must()
	for _, role := range auth.Roles {
		callers[string(role)] = dialStandardTLS(t, address, auth.File(c.Join("probing-"+string(role), role, nil), role))
	}
	allowed := map[string][]string{}
	for who, methods := range rpcTable {
		for method := range strings.FieldsSeq(methods) {
			allowed[method] = strings.Fields(who)
		}
	}
	if methods := allRPCs(); len(methods) != len(allowed) {
		t.Errorf("there are %d RPCs, and %d in rpcTable", len(methods), len(allowed))
	}
	for _, method := range allRPCs() {
		who, listed := allowed[method]
		if !listed {
			t.Errorf("%s needs a row here and in meta/rpctable.go", method)
		}
		for name, conn := range callers {
			err := probeRPC(t.Context(), conn, method)
			kind := proto.KindOf(err)
			refused := kind == proto.Unauthenticated || kind == proto.NotPermitted || kind == proto.WrongCluster && name == "foreign"
			if refused == slices.Contains(who, name) || kind == proto.Timeout {
				t.Errorf("%s as %s: %v; it is for %v", method, name, err, who)
			}
		}
	}
}

func TestOlderTLSIsRefused(t *testing.T) {
	c := cluster.Start(t, cluster.Options{Secure: true, Chunkservers: 1, Memory: true})
	status, err := c.Status()
	expect.NoError(t, err)
	for _, address := range []string{c.MasterList(), status.Nodes[0].Address} {
		for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
			conn, err := tls.Dial("tcp", address, &tls.Config{InsecureSkipVerify: true, MaxVersion: version})
			if (err == nil) != (version == tls.VersionTLS13) {
				t.Errorf("%s with %s: %v", address, tls.VersionName(version), err)
			}
			if err == nil {
				conn.Close()
			}
		}
	}
}
