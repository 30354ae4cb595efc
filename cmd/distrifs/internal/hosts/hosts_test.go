package hosts

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/proto/pb"
)

// site is a cluster as 'distrifs setup' makes it. The host sN has the address 10.0.0.N.
type site struct {
	*pb.StatusReply
	identities []*pb.IdentityInfo
	self       string
}

func newSite(hosts int) *site {
	s := &site{StatusReply: &pb.StatusReply{Replicas: 3, MinReplicas: 2, Chunks: &pb.ChunkStatus{}, Repair: &pb.RepairStatus{}}, self: "admin-s1"}
	for i := range hosts {
		name := fmt.Sprint("s", i+1)
		s.addNode(name, s.join("chunkserver-"+name, 1))
		if i < 3 {
			s.Masters = append(s.Masters, &pb.MasterStatus{Address: name + ":9420", Role: "follower", Reachable: true})
			s.join("admin-"+name, 0)
			s.join("master-"+name, 1)
		}
	}
	s.Masters[0].Role, s.identities[1].Connections = "leader", 1
	return s
}

func (s *site) addNode(name, identity string) {
	s.Nodes = append(s.Nodes, &pb.NodeStatus{Node: uint32(len(s.Nodes) + 1), Address: name + ":9421", Alive: true, Identity: identity, Disks: []*pb.DiskStatus{{}}})
}

func (s *site) join(name string, connections uint32) string {
	role, _, _ := strings.Cut(name, "-")
	s.identities = append(s.identities, &pb.IdentityInfo{Name: name, Role: role, Joined: int64(len(s.identities)), Connections: connections})
	return name
}

func (s *site) mount(hostname, identity string, silentMs uint64) {
	s.Sessions = append(s.Sessions, &pb.SessionStatus{Client: hostname + " pid 7 mount /mnt/our files", Identity: identity, LastHeardMs: silentMs})
}

// kill leaves what a later leader knows of the host sN.
func (s *site) kill(n int) {
	node := s.Nodes[n-1]
	node.Alive, node.Identity, node.Disks = false, "", nil
	if n <= len(s.Masters) {
		s.Masters[n-1].Reachable = false
	}
	for _, id := range s.identities {
		if strings.HasSuffix(id.Name, fmt.Sprint("-s", n)) {
			id.Connections = 0
		}
	}
}

func (s *site) view() *view {
	v := newView(s.StatusReply, func(name string) []string {
		if n, ok := strings.CutPrefix(name, "s"); ok && len(n) == 1 {
			name = "10.0.0." + n
		}
		if name == "10.0.0.1" {
			return []string{name, thisMachine}
		} else if net.ParseIP(name) != nil {
			return []string{name}
		}
		return nil
	})
	v.identities, v.self = s.identities, s.self
	return v
}

func (s *site) find(t *testing.T, name string) (*view, *host) {
	t.Helper()
	v := s.view()
	h, err := v.find(name)
	if err != nil {
		t.Fatal(err)
	}
	return v, h
}

func verdict(err error) string {
	if _, waits := errors.AsType[pending](err); waits {
		return "wait: " + err.Error()
	} else if err != nil {
		return "refuse: " + err.Error()
	}
	return "go"
}

func TestServersAndMountsAreGroupedByHost(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*site)
		want   string // NAME:MASTERS/CHUNKSERVERS/MOUNTS:STATE for each host
	}{
		"dead":              {func(s *site) { s.kill(2) }, "s1:1/1/0:ok s2:1/1/0:DOWN s3:1/1/0:ok"},
		"half dead":         {func(s *site) { s.Nodes[1].Alive = false }, "s1:1/1/0:ok s2:1/1/0:DEGRADED s3:1/1/0:ok"},
		"name and address":  {func(s *site) { s.Masters[1].Address = "10.0.0.2:9420" }, "s1:1/1/0:ok s2:1/1/0:ok s3:1/1/0:ok"},
		"one stated host":   {func(s *site) { s.Nodes[1].Host, s.Nodes[2].Host = "Big", "big" }, "big:2/2/0:ok s1:1/1/0:ok"},
		"retired":           {func(s *site) { s.kill(3); s.Masters, s.Nodes[2].Decommissioned = s.Masters[:2], true }, "s1:1/1/0:ok s2:1/1/0:ok"},
		"drained":           {func(s *site) { s.Masters, s.Nodes[2].Decommissioned = s.Masters[:2], true }, "s1:1/1/0:ok s2:1/1/0:ok s3:0/1/0:retired"},
		"back from service": {func(s *site) { s.Nodes[0].Maintenance, s.Masters[1].Lag = 1, 5000 }, "s1:1/1/0:maintenance s2:1/1/0:catching-up s3:1/1/0:ok"},
		"mounts": {func(s *site) {
			s.Nodes[2].Address, s.Masters[2].Address = "10.0.0.3:9421", "10.0.0.3:9420"
			for _, hostname := range []string{"S1.example.com", "s3", "laptop", "laptop"} {
				s.mount(hostname, "", 0)
			}
			s.Sessions = append(s.Sessions, &pb.SessionStatus{Client: "s2: distrifs ls, pid 7"})
		}, "10.0.0.3:1/1/1:ok laptop:0/0/2:ok s1:1/1/1:ok s2:1/1/0:ok"},
		"distrifs up": {func(s *site) {
			for i, n := range s.Nodes {
				s.Masters[i].Address, n.Address, n.Host = fmt.Sprint("127.0.0.1:", i), fmt.Sprint("127.0.0.1:1", i), fmt.Sprint("chunkserver-", i)
			}
		}, "127.0.0.1:3/3/0:ok"},
	} {
		s := newSite(3)
		c.change(s)
		var rows []string
		for _, h := range s.view().listed() {
			rows = append(rows, fmt.Sprintf("%s:%d/%d/%d:%s", h.name, len(h.masters), len(h.chunkservers()), len(h.mounts), h.state()))
		}
		if got := strings.Join(rows, " "); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestHostsAreFoundByAnyName(t *testing.T) {
	s := newSite(3)
	s.Nodes[1].Address, s.Masters[1].Address, s.Nodes[2].Address, s.Masters[2].Address = "db.east:1", "db.east:2", "db.west:1", "db.west:2"
	s.join("client-gone", 0)
	for name, want := range map[string]string{"": "s1", "S1": "s1", "10.0.0.1": "s1", "db.west": "db.west", "gone": "gone", "db": "", "10": "", "s9": ""} {
		if h, err := s.view().find(name); (err != nil) != (want == "") || err == nil && h.name != want {
			t.Errorf("%q: got %v, %v; want %q", name, h, err, want)
		}
	}
}

func TestAHostGoesDownOnlyAlone(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*site)
		want   string
	}{
		"healthy":             {func(*site) {}, "go"},
		"other in service":    {func(s *site) { s.Nodes[1].Maintenance = 1 }, "refuse: s2 is in maintenance"},
		"other dead":          {func(s *site) { s.kill(3) }, "refuse: a server on s3 is down"},
		"other master down":   {func(s *site) { s.Masters[1].Reachable = false }, "refuse: a server on s2 is down"},
		"other master faulty": {func(s *site) { s.Masters[1].Fault = "full" }, "refuse: a server on s2 has a fault"},
		"other master lags":   {func(s *site) { s.Masters[1].Lag = 5000 }, "wait: s2 is catching up"},
		"new leader":          {func(s *site) { s.Nodes[1].Alive, s.Nodes[1].Awaited = false, true }, "wait: the chunkservers"},
		"repair runs":         {func(s *site) { s.Chunks.UnderReplicated = 2 }, "wait: repair"},
		"repair is stuck":     {func(s *site) { s.Chunks.UnderReplicated, s.Repair.Paused = 2, 2 }, "refuse: repair cannot"},
		"missing chunks":      {func(s *site) { s.Chunks.Missing = 1 }, "refuse: there is no usable replica"},
		"repeated":            {func(s *site) { s.Nodes[0].Maintenance, s.Chunks.UnderReplicated = 1, 2 }, "go"},
		"not yet replaced": {func(s *site) {
			s.kill(3)
			s.Masters, s.Nodes[2].Decommissioned, s.Nodes[2].ToMove, s.Chunks.UnderReplicated = s.Masters[:2], true, 2, 2
		}, "refuse: repair cannot"},
	} {
		s := newSite(3)
		c.change(s)
		v, h := s.find(t, "s1")
		if got := verdict(v.checkAbsence(h)); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestOutagesAndSuccessors(t *testing.T) {
	s := newSite(3)
	s.Masters[1].Lag = 1
	if v, h := s.find(t, "s1"); v.outage(h) != "" || v.successor(h) != s.Masters[2] {
		t.Errorf("of three: outage %q, successor %v", v.outage(h), v.successor(h))
	}
	s.MinReplicas = 3
	if v, h := s.find(t, "s2"); !strings.HasPrefix(v.outage(h), "writes wait") || v.successor(h) != nil {
		t.Errorf("with min-replicas 3: outage %q, successor %v", v.outage(h), v.successor(h))
	}
	for hosts := 1; hosts <= 2; hosts++ {
		if v, h := newSite(hosts).find(t, "s1"); !strings.HasPrefix(v.outage(h), "all calls wait") {
			t.Errorf("of %d: outage %q", hosts, v.outage(h))
		}
	}
}

func TestARestartIsOverOnlyWhenTheNewProcessIsHeard(t *testing.T) {
	s := newSite(3)
	s.Nodes[1].LastHeardMs, s.Masters[1].LastHeardMs = 2000, 2000
	v, h := s.find(t, "s2")
	for _, unit := range []string{masterUnit, chunkserverUnit} {
		if early, late := v.checkRestarted(h, unit, time.Second), v.checkRestarted(h, unit, 3*time.Second); early != errNotBack || late != nil {
			t.Errorf("%s: got %v and %v", unit, early, late)
		}
	}
	if s.Nodes[1].Reporting = true; v.checkRestarted(h, chunkserverUnit, time.Minute) == nil {
		t.Error("the report is not waited for")
	}
}

func TestRetirements(t *testing.T) {
	const all = "chunkserver 3, master s3:9420, identity chunkserver-s3, identity admin-s3, identity master-s3"
	for name, c := range map[string]struct {
		hosts  int
		change func(*site)
		want   string
	}{
		"alive":                {4, func(*site) {}, all},
		"too few hosts":        {3, func(*site) {}, "refuse: 2 running hosts would be left"},
		"two on one host":      {3, func(s *site) { s.addNode("s2", "") }, "refuse: 2 running hosts would be left"},
		"dead":                 {4, func(s *site) { s.kill(3) }, all},
		"dead, of three":       {3, func(s *site) { s.kill(3) }, all + " (lacking)"},
		"dead with last copy":  {4, func(s *site) { s.kill(3); s.Chunks.Missing = 1 }, "refuse: it may have the only replicas"},
		"another master down":  {5, func(s *site) { s.kill(2) }, "refuse: only 1 of the other 2 masters"},
		"another in service":   {4, func(s *site) { s.Nodes[1].Maintenance = 1 }, "refuse: s2 is in maintenance"},
		"last master":          {4, func(s *site) { s.Masters = s.Masters[2:] }, "refuse: no other host has a master"},
		"last administrator":   {4, func(s *site) { s.identities[1].Revoked, s.identities[4].Revoked = 1, 1 }, "refuse: it has the only administrator"},
		"mounted":              {4, func(s *site) { s.mount("s3", s.join("client-s3", 1), 9000) }, "refuse: it has the cluster mounted; first run this there: umount '/mnt/our files'"},
		"only its mount runs":  {4, func(s *site) { s.kill(3); s.mount("s3", s.join("client-s3", 1), 10) }, "refuse: it has the cluster mounted"},
		"mount may be dead":    {4, func(s *site) { s.kill(3); s.mount("s3", s.join("client-s3", 1), 9000) }, "wait: its mount"},
		"mount is dead":        {4, func(s *site) { s.kill(3); s.mount("s3", s.join("client-s3", 0), 9000) }, all + ", identity client-s3"},
		"joined twice":         {4, func(s *site) { s.join("admin-s3-2", 0); s.join("admin-s3-7", 0) }, all + ", identity admin-s3-2"},
		"a host named s3-2":    {4, func(s *site) { s.addNode("s3-2", ""); s.join("admin-s3-2", 0) }, all},
		"credentials copied":   {4, func(s *site) { s.mount("laptop", s.join("client-s3", 0), 0) }, all + " (keeps client-s3)"},
		"unknown connection":   {4, func(s *site) { s.join("client-s3", 1) }, all + " (keeps client-s3)"},
		"chunkserver's shared": {4, func(s *site) { s.Nodes[3].Identity = "chunkserver-s3" }, "chunkserver 3, master s3:9420, identity admin-s3, identity master-s3 (keeps chunkserver-s3)"},
		"own identity is last": {4, func(s *site) { s.self = "admin-s3" }, "chunkserver 3, master s3:9420, identity chunkserver-s3, identity master-s3, identity admin-s3"},
		"advertises an IP": {4, func(s *site) { s.Nodes[2].Address, s.Masters[2].Address = "10.0.0.3:9421", "10.0.0.3:9420" },
			strings.Replace(all, "s3:", "10.0.0.3:", 1)},
		"interrupted": {4, func(s *site) {
			s.kill(3)
			s.Masters, s.Nodes[2].Decommissioned, s.identities[6].Revoked, s.identities[8].Revoked = s.Masters[:2], true, 1, 1
		}, "identity admin-s3"},
		"replaced": {3, func(s *site) {
			s.kill(3)
			s.Masters[2].Reachable = true
			s.join("admin-s3-2", 0)
			s.join("master-s3-2", 1)
			s.addNode("s3", s.join("chunkserver-s3-2", 1))
		}, "chunkserver 3, identity chunkserver-s3, identity admin-s3, identity master-s3"},
	} {
		s := newSite(c.hosts)
		c.change(s)
		v, h := s.find(t, "s3")
		r, err := v.planRetirement(h, time.Second)
		got := strings.Join(r.parts(), ", ")
		if r.lacking {
			got += " (lacking)"
		}
		if len(r.inUse) > 0 {
			got += " (keeps " + strings.Join(r.inUse, ", ") + ")"
		}
		if err != nil && !strings.HasPrefix(verdict(err), c.want) || err == nil && got != c.want {
			t.Errorf("%s: got %q (%s), want %q", name, got, verdict(err), c.want)
		}
	}
}

func TestEachMountRestartsOnce(t *testing.T) {
	table := mounts.Parse(`1 0 8:1 / / rw - ext4 /dev/sda1 rw
2 1 0:50 /sub /part rw - fuse.distrifs s1 rw
3 1 0:50 / /mnt/a rw - fuse.distrifs s1 rw
4 1 0:50 / /again rw - fuse.distrifs s1 rw
5 1 0:51 / /covered rw - fuse.distrifs s1 rw
6 5 0:52 / /covered rw - tmpfs none rw
7 1 0:53 / /mnt/b rw - fuse.distrifs s1 rw
`)
	if got := mountPoints(table); !slices.Equal(got, []string{"/mnt/a", "/mnt/b"}) {
		t.Errorf("got %q", got)
	}
}
