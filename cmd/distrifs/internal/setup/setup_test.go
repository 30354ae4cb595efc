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
		"/absent/a\nb": false, "/absent,/b": false, "/absent /b": false, "/absent/a #b": false, "/absent/it's": false, "/absent/\xff": false, "": false,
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
