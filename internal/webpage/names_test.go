package webpage

import (
	"reflect"
	"slices"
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
		MetadataMemory:   &pb.MetadataMemory{UsedBytes: 1, LimitBytes: 1, Volume: 7, Path: c.plant("memory")},
		Mirrors:          []*pb.Mirror{{Role: pb.Mirror_SOURCE, Path: c.plant("source"), Peer: c.plant("target"), Fault: c.plant("round"), LagMs: 1 << 40}},
		Sessions:         []*pb.SessionStatus{{Session: 1, Client: "idle pid 1 mount " + c.plant("idle")}},
		FailingSchedules: []*pb.SnapshotSchedule{{Path: c.plant("failing"), Fault: c.plant("cause")}},
	}, nil
}

func (c *troubled) Inventory() (Inventory, error) {
	return Inventory{
		Volumes: []Volume{{Path: c.plant("volume")}}, Snapshots: []Snapshot{{ID: 12, Volume: c.plant("snapshot"), Name: c.plant("name")}},
		Schedules: []*pb.SnapshotSchedule{{Path: c.plant("schedule"), Fault: c.plant("fault")}},
	}, nil
}

func (c *troubled) Activity() (Activity, error) {
	a, err := c.fakeCluster.Activity()
	a.Latest.Events = []*pb.Event{{Detail: c.plant("event"), HasPaths: true}}
	a.Latest.Sessions = []*pb.SessionLoad{{Session: 2, Client: "busy: " + c.plant("busy")}}
	return a, err
}

func (c *troubled) Locks() (*pb.ListLocksReply, error) {
	return &pb.ListLocksReply{Locks: []*pb.ListedLock{
		{Lock: &pb.Lock{}, Path: []byte(c.plant("lock")), ProcessName: c.plant("process"), Client: "holder " + c.plant("holder")},
	}}, nil
}

func TestAnOpenPageHasNoNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &troubled{}
		p := New(c, &Logins{})
		p.locks.get(c.Locks)
		synctest.Wait()
		open := ask(p, "GET", "https://m/api/state", "", "").Body.String()
		if strings.Contains(open, "classified") {
			t.Errorf("the open page: %s", open)
		}
		for _, want := range []string{`mostly in \"volume 7\"`, `"snapshot 12"`, `"idle"`, `"busy"`, `"holder"`} {
			if !strings.Contains(open, want) {
				t.Errorf("the open page lacks %s", want)
			}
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

// public lists the text that an open page may show. It describes the cluster and its machines.
var public = strings.Fields(`
	StatusReply.Cluster StatusReply.Address StatusReply.Version StatusReply.LogFault StatusReply.StaleDirectory
	NodeStatus.Address NodeStatus.Version NodeStatus.Rack NodeStatus.Host NodeStatus.Labels NodeProcess.RefusedReload
	DiskStatus.Id DiskStatus.Path DiskStatus.Fault DiskStatus.Filesystem RefusedNode.Address RefusedNode.Reason
	MasterStatus.Address MasterStatus.Role MasterStatus.Fault MasterStatus.Version MasterStatus.WebAddress MasterStatus.CheckpointFault
	BackupStatus.Dir BackupStatus.File BackupStatus.Fault RestoreStatus.Pending RepairStatus.PauseReason RepairStatus.Stalled TableFill.Table
	Hardware.Machine Hardware.Devices SecurityStatus.Mode SessionStatus.Identity Mirror.PeerCluster Mirror.SourceUuid
	Policy.Label Policy.ColdLabel PolicyStatus.Unplaceable PolicyInUse.Unplaceable TierStatus.Label TierStatus.Unavailable
	Snapshot.Rule SnapshotSchedule.At SnapshotSchedule.Zone StoredBackup.Mac MetadataMemory.Master NodeStatus.Identity
`)

// eachText visits every text field below v, and makes what is missing on the way.
func eachText(v reflect.Value, field string, visit func(field string, text reflect.Value)) {
	switch kind := v.Kind(); {
	case kind == reflect.String, kind == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		visit(field, v)
	case kind == reflect.Pointer:
		if v.IsNil() {
			v.Set(reflect.New(v.Type().Elem()))
		}
		eachText(v.Elem(), field, visit)
	case kind == reflect.Slice:
		if v.Len() == 0 {
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		}
		eachText(v.Index(0), field, visit)
	case kind == reflect.Struct:
		for i := range v.NumField() {
			if f := v.Type().Field(i); f.IsExported() {
				eachText(v.Field(i), v.Type().Name()+"."+f.Name, visit)
			}
		}
	}
}

func TestEveryTextIsPublicOrRemoved(t *testing.T) {
	var s scan
	each := func(visit func(string, reflect.Value)) {
		eachText(reflect.ValueOf(&s.status).Elem(), "", visit)
		eachText(reflect.ValueOf(&s.inventory).Elem(), "", visit)
	}
	each(func(_ string, text reflect.Value) { text.Set(reflect.ValueOf("host classified").Convert(text.Type())) })
	s = s.withoutNames()
	each(func(field string, text reflect.Value) {
		if strings.Contains(text.Convert(reflect.TypeFor[string]()).String(), "classified") && !slices.Contains(public, field) {
			t.Errorf("%s is neither removed nor listed as public", field)
		}
	})
}
