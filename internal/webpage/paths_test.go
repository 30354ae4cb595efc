package webpage

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto/pb"
)

// troubled is a cluster with every problem whose description has a path.
type troubled struct {
	fakeCluster
	planted []string
}

func (c *troubled) plant(where string) string {
	c.planted = append(c.planted, "/classified-"+where)
	return "/classified-" + where
}

func (c *troubled) Status() (*pb.StatusReply, error) {
	single := &pb.Policy{Replicas: 1, MinReplicas: 1}
	return &pb.StatusReply{
		Replicas: 1, MinReplicas: 1, Usable: &pb.UsableSpace{TotalBytes: 100}, Nodes: []*pb.NodeStatus{{Alive: true, Disks: []*pb.DiskStatus{{}}}},
		Policies: &pb.PolicyStatus{
			DefaultPolicy: single,
			InUse:         []*pb.PolicyInUse{{Policy: single, Paths: []string{"/"}}, {Policy: single, Paths: []string{c.plant("policy")}}},
			Jobs:          []*pb.PolicyJob{{Policy: single, Path: []byte(c.plant("job"))}},
		},
		Space: &pb.SpaceReport{
			All:     &pb.VolumeSpace{Path: []byte("/"), FileBytes: 9},
			Volumes: []*pb.VolumeSpace{{Id: 7, Path: []byte(c.plant("space")), FileBytes: 9}},
		},
		Quotas:           &pb.QuotaStatus{NearLimit: 1, Fullest: []*pb.QuotaUse{{Path: c.plant("quota"), Account: &pb.Account{Bytes: 1, MaxBytes: 1}}}},
		Mirrors:          []*pb.Mirror{{Role: pb.Mirror_SOURCE, Path: c.plant("source"), Peer: c.plant("target"), Fault: c.plant("round"), LagMs: 1 << 40}},
		FailingSchedules: []*pb.SnapshotSchedule{{Path: c.plant("failing"), Fault: c.plant("cause")}},
	}, nil
}

func (c *troubled) Inventory() (Inventory, error) {
	return Inventory{
		Volumes: []Volume{{Path: c.plant("volume")}}, Snapshots: []Snapshot{{Volume: c.plant("snapshot")}},
		Schedules: []*pb.SnapshotSchedule{{Path: c.plant("schedule"), Fault: c.plant("fault")}},
	}, nil
}

func (c *troubled) Activity() (Activity, error) {
	a, err := c.fakeCluster.Activity()
	a.Latest.Events = []*pb.Event{{Detail: c.plant("event"), HasPaths: true}}
	return a, err
}

func TestAnOpenPageHasNoPaths(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &troubled{}
		p := New(c)
		open := ask(p, "GET", "https://m/api/state", "", "").Body.String()
		if strings.Contains(open, "classified") || !strings.Contains(open, `mostly in \"volume 7\"`) {
			t.Errorf("the open page: %s", open)
		}
		c.secure = true // the same scan serves a login
		token := logIn(p, p.NewCode(auth.Peer{ID: 1, Role: auth.RoleAdmin}))
		private := ask(p, "GET", "https://m/api/state", token, "").Body.String()
		for _, path := range c.planted {
			if !strings.Contains(private, path) {
				t.Errorf("an administrator does not see %s", path)
			}
		}
	})
}
