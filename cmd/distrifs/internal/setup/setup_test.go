//go:build linux

package setup

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/superblock"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestTokenBoundsWhatAHostBecomes(t *testing.T) {
	disks := []string{"/srv/disk1"}
	for _, c := range []struct {
		options
		allowed []auth.Role
	}{
		{options{disks: disks}, []auth.Role{auth.RoleAdmin, auth.RoleChunkserver}},
		{options{mount: "/mnt"}, []auth.Role{auth.RoleClient}},
		{options{disks: disks, mount: "/mnt"}, []auth.Role{auth.RoleAdmin}},
	} {
		for _, c.token.Role = range auth.Roles {
			if err := c.checkToken(); (err == nil) != slices.Contains(c.allowed, c.token.Role) {
				t.Errorf("%v with the disks %q and the mount %q: %v", c.token, c.disks, c.mount, err)
			}
		}
	}
}

func TestASlowReplyIsNoClockSkew(t *testing.T) {
	sent := time.Unix(1e9, 0)
	for leaderAhead, want := range map[time.Duration]string{
		8 * time.Second:  "<nil> []",
		20 * time.Second: "<nil> [this host's clock is 10s behind",
		-time.Hour:       "this host's clock is 1h0m0s ahead of",
		time.Hour:        "this host's clock is 59m50s behind",
	} {
		var p plan
		err := p.checkClock(sent.Add(leaderAhead), sent, sent.Add(10*time.Second))
		if got := fmt.Sprint(err, p.notes); !strings.HasPrefix(got, want) {
			t.Errorf("%v: got %q, want %q", leaderAhead, got, want)
		}
	}
}

func TestAcceptedPathsSurviveTheSettingsFile(t *testing.T) {
	for path, accepted := range map[string]bool{
		"/absent/a b": true, "/absent/$HOME": true, "/absent/ü=%n": true, "/absent/“a”": true,
		"/absent/a #b": true, "/absent/it's": true, "/absent/it's \"a\"": true, `/absent/a,b;c\`: true, "/absent/a\u00a0b": true,
		"/absent/a\nb": false, "/absent,/b": false, "/absent /b": false, "/absent/a;": false, "/absent/'\"$x": false, "/absent/\xff": false, "": false,
	} {
		if _, err := diskPath(path); (err == nil) != accepted {
			t.Errorf("%q: %v", path, err)
		}
		if !accepted {
			continue
		}
		file := filepath.Join(t.TempDir(), "chunkd.conf")
		if err := os.WriteFile(file, []byte("\ufeffdir = /first\r\n# no line end"), 0o644); err != nil {
			t.Fatal(err)
		}
		if err := appendLines(file, []string{settingLine("dir", path)}); err != nil {
			t.Fatal(err)
		}
		if got, err := cli.ReadSettings(file, "dir"); !slices.Equal(got["dir"], []string{"/first", path}) {
			t.Errorf("%q came back as %q: %v", path, got, err)
		}
	}
}

func TestAServerKeepsTheAddressThatItsSettingsGiveIt(t *testing.T) {
	for _, c := range []struct{ listen, advertise, want string }{
		{"", "", "host:9420"},
		{"0.0.0.0:1", "", "host:1"},
		{":1", "", "host:1"},
		{"[::]:1", "", "host:1"},
		{"10.0.0.1", "", "10.0.0.1:9420"},
		{"[fd00::1]:1", "", "[fd00::1]:1"},
		{"storage:1", "", "storage:1"},
		{"10.0.0.1:1", "gateway", "gateway:1"},
	} {
		s := server{settings: map[string][]string{"listen": {c.listen}, "advertise": {c.advertise}}}
		if err := s.findAddresses("", "host", cli.MasterPort); err != nil || s.address != c.want {
			t.Errorf("%+v: got %q, %v", c, s.address, err)
		}
	}
}

func TestAHungDiskIsNamed(t *testing.T) {
	dir := t.TempDir()
	if err := awaitDisk(t.Context(), dir, diskLimit); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mkfifo(dir+"/superblock", 0o600); err != nil {
		t.Fatal(err)
	}
	if err := awaitDisk(t.Context(), dir, time.Millisecond); !strings.Contains(fmt.Sprint(err), dir+" has not answered") {
		t.Errorf("got %v", err)
	}
	if err := os.WriteFile(dir+"/superblock", nil, 0o600); err != nil { // ends the read
		t.Fatal(err)
	}
}

func TestADiskIsJudgedByItsSuperblock(t *testing.T) {
	dir, p := t.TempDir(), plan{cluster: "ours"}
	if formatted, err := p.checkContents(dir, true); formatted || err != nil {
		t.Errorf("empty: %v, %v", formatted, err)
	}
	fresh := superblock.Superblock{Instance: uuid.New(), Dir: uuid.New()}
	joined := fresh
	joined.Cluster, joined.Node, joined.ChunkSize = superblock.ClusterText(uuid.New()), 1, 1<<20
	for sb, want := range map[superblock.Superblock]string{fresh: "<nil>", joined: "it holds data of the cluster"} {
		if err := os.WriteFile(dir+"/superblock", sb.Encode(), 0o600); err != nil {
			t.Fatal(err)
		}
		if formatted, err := p.checkContents(dir, true); !formatted || !strings.HasPrefix(fmt.Sprint(err), want) {
			t.Errorf("%+v: %v, %v", sb, formatted, err)
		}
	}
	if err := os.WriteFile(dir+"/superblock", []byte(`{"cluster":""}`), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := p.checkContents(dir, true); !strings.Contains(fmt.Sprint(err), "superblock: damaged") {
		t.Errorf("damaged: %v", err)
	}
}

func TestOnlyAnEarlierServersIdentitiesAreRevoked(t *testing.T) {
	id := func(name string, joined int64, connections uint32) *pb.IdentityInfo {
		role, _, _ := strings.Cut(name, "-")
		return &pb.IdentityInfo{Name: name, Role: role, Joined: joined, Connections: connections}
	}
	all := []*pb.IdentityInfo{
		id("admin-a-4", 10, 0), id("chunkserver-a-4", 11, 0), // its own
		id("admin-a", 1, 0), id("client-a-3", 1, 0), id("master-a", 1, 0),
		id("client-a", 1, 1), id("client-a-5", 12, 0), id("admin-a-2", 1, 0), id("chunkserver-a-2", 1, 0), id("chunkserver-ab", 1, 0),
		{Name: "client-a-2", Role: "client", Joined: 1, Revoked: 2},
		id("admin-a-7", 1, 0), // of a host a-7, because there is no admin-a-6
	}
	own, others := []string{"admin-a-4", "chunkserver-a-4"}, []string{"a-2"}
	if got := predecessorIdentities(all, "a.example", own, others); got != nil {
		t.Errorf("without an earlier chunkserver: %q", got)
	}
	got := predecessorIdentities(append(all, id("chunkserver-a", 1, 0)), "a.example", own, others)
	if want := []string{"client-a-3", "admin-a", "chunkserver-a"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestWhatAClusterNeedsOfAHost(t *testing.T) {
	nodes := func(list ...*pb.NodeStatus) *pb.StatusReply { return &pb.StatusReply{Nodes: list} }
	own, other := &pb.NodeStatus{Node: 1}, &pb.NodeStatus{Node: 2}
	for name, c := range map[string]struct {
		standing
		want string
	}{
		"alone":             {standing{hasMetadata: true, node: 1, masters: []string{"a"}, status: nodes(own)}, "true [master chunkserver]"},
		"a dead neighbor":   {standing{hasMetadata: true, node: 1, masters: []string{"a"}, status: nodes(own, other)}, "false [master chunkserver]"},
		"a second master":   {standing{hasMetadata: true, node: 1, masters: []string{"a", "b"}, status: nodes(own)}, "false [master chunkserver]"},
		"master elsewhere":  {standing{node: 1, masters: []string{"b"}, status: nodes(own)}, "false [chunkserver]"},
		"silence":           {standing{hasMetadata: true, node: 1, mayHaveChunks: true}, "false [master chunkserver]"},
		"another address":   {standing{hasMetadata: true, masterRunning: true, masters: []string{"b", "c"}}, "false [master]"},
		"draining":          {standing{node: 1, masters: []string{"b"}, status: nodes(&pb.NodeStatus{Node: 1, Decommissioned: true, ToMove: 1})}, "false [chunkserver]"},
		"removed, drained":  {standing{hasMetadata: true, node: 1, mayHaveChunks: true, masters: []string{"b"}, status: nodes(&pb.NodeStatus{Node: 1, Decommissioned: true})}, "false []"},
		"revoked":           {standing{mayHaveChunks: true}, "false []"},
		"stopped and empty": {standing{node: 1}, "false []"},
	} {
		c.address = "a"
		if got := fmt.Sprint(c.isAlone(), c.needs()); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestUpdatedbKeepsOneLineOfTypes(t *testing.T) {
	for text, want := range map[string]string{
		"#PRUNEFS=\"a\"\nPRUNEFS = \"nfs fuse\"\n": "#PRUNEFS=\"a\"\nPRUNEFS = \"nfs fuse fuse.distrifs\"\n",
		"PRUNEFS=\"FUSE.DISTRIFS\"":                "PRUNEFS=\"FUSE.DISTRIFS\"",
		"PRUNEPATHS=\"/tmp\"":                      "PRUNEFS=\"fuse.distrifs\"\nPRUNEPATHS=\"/tmp\"",
	} {
		got := withPruning(text, true)
		if undone := withPruning(got, false); got != want || strings.Contains(strings.ToLower(undone), mountType) {
			t.Errorf("%q: got %q and then %q, want %q", text, got, undone, want)
		}
	}
}
