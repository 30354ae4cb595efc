package meta

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/meta/internal/peer"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/wal"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func wantRetired(t *testing.T, err error, says string) {
	t.Helper()
	if !errors.As(err, new(*wal.Retired)) || !strings.Contains(err.Error(), says) {
		t.Errorf("got %v, want a retired master and %q", err, says)
	}
}

func TestChunkserversEndMastersThatARestoreHasReplaced(t *testing.T) {
	for _, count := range []int{1, 3} {
		withMasters(t, count, func(g *masters) {
			first := g.running["m1:1"]
			for i := range 3 {
				if _, err := first.store.Propose(&state.RegisterNode{Instance: uuid.New(), Address: fmt.Sprint("c:", i), Incarnation: 1}); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(time.Second)
			cluster, restored, disks := first.cluster.String(), uint64(first.store.Config().Epoch.Skip(1<<40, 1)), map[string]disk.FS{}
			var addresses []string
			for address := range g.running {
				disks[address], addresses = g.stop(address), append(addresses, address)
			}
			watch := func(cluster string, node uint32) *leader.Conn {
				self := &pb.WatchMastersRequest{Chunkserver: true, Cluster: cluster, Node: node, Restored: restored}
				options := peer.DialOptions(first.cfg.Dial, grpc.WithTransportCredentials(insecure.NewCredentials()))
				return must[*leader.Conn](t)(leader.DialAs(self, strings.Join(addresses, ","), options...))
			}
			ask := func() error {
				time.Sleep(2 * time.Second)
				address, _ := g.serving(5 * time.Second)
				_, err := invoke[pb.AttrReply](g.t.Context(), g.running[address].Master, pb.Master_GetAttr_FullMethodName, &pb.GetAttrRequest{Caller: &pb.Caller{}, Inode: 1})
				return err
			}
			for address, fsys := range disks {
				g.start(Config{Advertise: address, FS: fsys})
			}
			defer watch(uuid.NewString(), 2).Close()
			wantKind(t, ask(), proto.OK)

			// One of three may have been taken by a restore that was a mistake.
			one := watch(cluster, 1)
			wantRefusal(t, ask(), proto.Unavailable, "the cluster has been restored")
			one.Close()
			wantKind(t, ask(), proto.OK)

			one, two := watch(cluster, 1), watch(cluster, 2)
			for address := range disks {
				wantRetired(t, <-g.running[address].served, "has been restored")
			}
			one.Close()
			two.Close()
			for address, fsys := range disks {
				g.stop(address)
				wantRetired(t, g.open(Config{Advertise: address, FS: fsys}), "has been restored")
			}
			g.start(Config{Advertise: "again:1", FS: restoreInPlace(t, disks["m1:1"])})
		})
	}
}

// Chunkservers that have been given only the restored master's address tell the old ones nothing.
func TestMasterWaitsForChunkserversThatRunElsewhere(t *testing.T) {
	withMasters(t, 1, func(g *masters) {
		if _, err := g.running["m1:1"].store.Propose(&state.RegisterNode{Instance: uuid.New(), Address: "c:1", Incarnation: 1}); err != nil {
			t.Fatal(err)
		}
		g.start(Config{Advertise: "c:1"}) // anything that listens
		g.start(Config{Advertise: "m1:1", FS: g.stop("m1:1")})
		ask := func() error {
			_, err := invoke[pb.AttrReply](g.t.Context(), g.running["m1:1"].Master, pb.Master_GetAttr_FullMethodName, &pb.GetAttrRequest{Caller: &pb.Caller{}, Inode: 1})
			return err
		}
		wantRefusal(t, ask(), proto.Unavailable, "the one at c:1 runs")
		time.Sleep(time.Minute)
		wantRefusal(t, ask(), proto.Unavailable, "the one at c:1 runs")
		g.stop("c:1")
		time.Sleep(2 * time.Second)
		wantKind(t, ask(), proto.OK)
	})
}
