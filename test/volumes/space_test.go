package volumes

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

type spaceReport struct {
	Files     uint64 `json:"file_bytes"`
	Snapshots uint64 `json:"snapshot_bytes"`
	Trash     uint64 `json:"trash_bytes"`
	Stored    uint64 `json:"stored_bytes"`
}

func (s scene) space(path string) (r spaceReport) {
	s.t.Helper()
	expect.NoError(s.t, json.Unmarshal([]byte(s.says("space --json "+path)), &r))
	return r
}

// replicaBytes returns what the chunk files take on the chunkservers' disks.
func (s scene) replicaBytes() (bytes uint64) {
	for _, blocks := range strings.Fields(s.Shell(s.Dir, `find . -name 'mount-*' -prune -o -type f -name 'chunk-*' -printf '%b\n' 2>/dev/null || true`)) {
		n, err := strconv.ParseUint(blocks, 10, 64)
		expect.NoError(s.t, err)
		bytes += n * 512
	}
	return bytes
}

func TestTheReportFollowsTheChunkservers(t *testing.T) {
	s := newScene(t, cluster.Options{})
	m, r := s.Mount(), rand.New(rand.NewPCG(67, 0))
	s.says("volume create :/v")
	s.says("trash set :/v --keep 1d")
	volumes, snapshots := []string{"v"}, []string(nil)
	for step := range 90 {
		file := fmt.Sprintf("%s/%d", volumes[r.IntN(len(volumes))], r.IntN(4))
		switch kind := r.IntN(16); {
		case kind < 7:
			s.Shell(m.Path, fmt.Sprintf("head -c %d /dev/urandom | dd of=%s bs=1M iflag=fullblock oflag=seek_bytes seek=%d conv=notrunc status=none",
				r.IntN(2*chunkSize), file, r.IntN(2)*r.IntN(2*chunkSize)))
		case kind < 10:
			s.Shell(m.Path, fmt.Sprintf("truncate -s '<%d' %s", r.IntN(2*chunkSize), file))
		case kind < 12:
			s.Shell(m.Path, "rm -f "+file)
		case kind < 14 || len(snapshots) < 3:
			snapshots = append(snapshots, fmt.Sprint("s", step))
			s.says("snapshot create :/v " + snapshots[len(snapshots)-1])
		case kind < 15:
			volumes = append(volumes, fmt.Sprint("clone", step))
			s.says(fmt.Sprintf("snapshot clone :/v %s :/%s", snapshots[r.IntN(len(snapshots))], volumes[len(volumes)-1]))
		default:
			s.says("snapshot delete :/v " + snapshots[0])
			snapshots = snapshots[1:]
		}
		if step%30 != 29 {
			continue
		}
		cluster.Until(t, cluster.JobLimit, "the report to be within 1% of the replicas", func() error {
			if counted, found := s.space(":/").Stored, s.replicaBytes(); max(counted, found)-min(counted, found) > found/100 {
				return fmt.Errorf("after step %d it has %d bytes, and they have %d", step, counted, found)
			}
			return nil
		})
	}
	if report := s.space(":/v"); report.Files == 0 || report.Snapshots == 0 || report.Trash == 0 {
		t.Errorf("the history has left only %+v", report)
	}
	s.says("fsck", "MiB accounted for", "MiB found in the replicas")
}

func TestATotalCapsATenant(t *testing.T) {
	s := newQuotaScene(t, cluster.Options{})
	m := s.Mount()
	v := filepath.Join(m.Path, "v/tenant")
	s.Shell(m.Path, "mkdir -p v/tenant other")
	s.says("trash set :/other --keep 1d")
	s.Shell(m.Path, "head -c 9M /dev/urandom >other/file; rm other/file")
	s.says("quota set :/v --total 8M --bytes 5M", "0 B 5.0 MiB 2 - /v", "0 B 8.0 MiB - - /v, with snapshots and trash")
	s.says("trash set :/v/tenant --keep 1d")

	// Its own trash gives way, the oldest first, and not to a call that fails anyway.
	s.Shell(v, "for n in 1 2 3 4 5; do head -c 3M /dev/urandom >$n; rm $n; done")
	s.exceeds(v, "fallocate -l 6M big")
	s.prints(v, "df -B1M --output=size,avail . | tail -1", "5 5")
	if list := s.says("trash list :/", "/other/file", "/v/tenant/4", "/v/tenant/5"); strings.Contains(list, "tenant/3") {
		t.Errorf("the trash exceeds the total:\n%s", list)
	}
	s.says("events", "the trash of /v/tenant has dropped 3.0 MiB early")

	// The descriptor stays open, so the mount must notice each snapshot.
	s.Shell(v, "head -c 3M /dev/urandom >data")
	script := `exec 3<>data; for n in 1 2 3; do "$0" snapshot create . s$n && head -c 3M /dev/urandom 1<>data || exit; done`
	s.expect("overwrites", s.Command(v, "bash", "-c", script, cluster.Binary(t, "distrifs")), false, []string{exceeded, "s2"})
	if got := s.space(":/v"); got.Files != 3<<20 || got.Snapshots != 5<<20 || got.Trash != 0 {
		t.Errorf("the tenant keeps %+v", got)
	}
	s.refuses("snapshot create :/v/tenant more", "limited to 8388608 bytes with its snapshots and trash")
	s.exceeds(v, "setfattr -n user.a -v 1 data", "echo >new")
	s.says("snapshot create :/ all")
	s.exceeds(v, "fallocate -p -o 4096 -l 4096 data")
	s.expect("a dry run", s.Tool("snapshot", "restore", ":/v/tenant", "s1", "--dry-run"), false, []string{"with its snapshots and trash"})
	s.says("snapshot delete :/ all")
	s.expect("health", s.Tool("health"), false, []string{`"/v" (total) at 100%`, "Delete files or snapshots"})

	s.says("snapshot delete :/v/tenant s1")
	s.Shell(v, "head -c 2M /dev/urandom >new")
	s.exceeds(v, `for f in $(seq 40); do touch x$f; setfattr -n user.a -v $(printf x%060000d 0) x$f || exit; done`)
	var info struct {
		Total  uint64 `json:"total_bytes"`
		Xattrs uint64 `json:"xattr_bytes"`
	}
	expect.NoError(t, json.Unmarshal([]byte(s.says("volume info --json :/v")), &info))
	if info.Total > 8<<20 || info.Xattrs < 900<<10 {
		t.Errorf("the volume has %+v", info)
	}
	s.says("fsck")
}

func TestEveryUserHasTheDefaultQuota(t *testing.T) {
	cluster.NeedsRoot(t, "to write as other users")
	s := newQuotaScene(t, cluster.Options{})
	m := s.Mount()
	v := filepath.Join(m.Path, "v")
	s.Shell(m.Path, "mkdir v; for u in 2001 2002 2003; do install -o $u /dev/null v/$u; done")
	s.says("quota set :/v --every-user --bytes 1M", "- 1.0 MiB - - /v, default for each user")
	s.says("quota set :/v --user 2003 --bytes 3M")
	s.Shell(v, "head -c 1M /dev/zero >2001; head -c 1M /dev/zero >2002; head -c 2M /dev/zero >2003")
	s.exceeds(v, "echo >>2001", "chown 2002 2003")
	s.says("quota get :/v --user 2001", "1.0 MiB 1.0 MiB 1 - /v, user 2001 (default)")
	s.says("quota get :/v --user 2004", "0 B 1.0 MiB 0 - /v, user 2004 (default)")
	s.says("health", `2 quotas are near or at the limit: "/v" (user 2001) at 100%`)
	s.says("quota set :/v --every-user --bytes none")
	s.Shell(v, "echo >>2001")
	s.expect("a total for a user", s.Tool("quota", "set", ":/v", "--user", "2001", "--total", "1M"), false, []string{"--total limits a whole volume"})
}

func TestHealthNamesWhatHoldsTheSpace(t *testing.T) {
	cluster.NeedsRoot(t, "to mount a small disk")
	s := newQuotaScene(t, cluster.Options{DiskBytes: 32 << 20})
	m := s.Mount()
	s.says("trash set :/ --keep 1d")
	s.Shell(m.Path, "mkdir media; dd if=/dev/urandom of=media/film bs=1M count=29 conv=fsync status=none")
	s.says("snapshot create :/media monday")
	s.says("snapshot create :/media tuesday")
	s.Shell(m.Path, "rm media/film")
	s.says("space", "0 B 0 B 29 MiB 0 B 29 MiB /media", "Snapshots have 29 MiB of the trash too")
	cluster.Until(t, cluster.JobLimit, "advice", func() error {
		if out, _ := s.Tool("health").Wait(cluster.JobLimit); !strings.Contains(oneLine(out), `Snapshots take 29 MiB, mostly in "/media".`) {
			return fmt.Errorf("health says %s", out)
		}
		return nil
	})
	s.expect("a write", s.Command(m.Path, "dd", "if=/dev/urandom", "of=more", "bs=1M", "count=8", "conv=fsync"), false, []string{"No space left"})
	s.says("trash list :/", "/media/film") // dropping it would have freed nothing
}

func TestADissolvedVolumeKeepsItsFiles(t *testing.T) {
	s := newQuotaScene(t, cluster.Options{})
	m, other := s.Mount(), s.Mount()
	s.Shell(m.Path, "mkdir -p v/nested; echo text >v/file; ln -s v link")
	s.says("volume create :/v/nested")
	s.says("quota set :/v --bytes 8K")
	s.says("snapshot create :/v s")
	s.refuses("volume dissolve :/v", "it has snapshots")
	s.refuses("volume dissolve :/", "the root is always a volume")
	s.refuses("volume dissolve "+m.Path+"/link/", "symbolic link")
	s.expect("a link", s.Command(other.Path, "ln", "v/file", "hard"), false, []string{"cross-device"})
	s.says("snapshot delete :/v s")
	s.says("volume dissolve :/v", "warning: /v keeps its files, but loses 1 quota", "/v is a plain directory again")
	s.prints(other.Path, "ln v/file hard; head -c 1M /dev/zero >v/big; cat hard", "text")
	s.refuses("volume dissolve :/v", "/v is not a volume")
	s.says("volume list", "/v/nested")
	s.says("events", "dissolved the volume /v")
	s.says("quota set :/v/nested --bytes 8K")
	s.says("volume remove :/v/nested --yes")
	s.says("events", "setting of /v/nested has ended, because user")
	s.says("fsck")
}

func TestATenantCannotRaiseItsTotal(t *testing.T) {
	s := newQuotaScene(t, cluster.Options{Secure: true})
	s.says("volume create :/red")
	s.says("quota set :/red --total 8M")
	tenant := " --credentials " + s.Join("red", auth.RoleClient, &pb.Export{Path: "/red", Manage: true})
	s.refuses("quota set :/red --total none"+tenant, "only an administrator")
	s.says("volume create :/red/own" + tenant)
	s.says("quota set :/red/own --total 1M" + tenant)
	s.refuses("volume dissolve :/red", `it is the export of the identity "red"`)
	if report := s.says("space" + tenant); !strings.Contains(report, "/red") || strings.Contains(report, "disks") {
		t.Errorf("the tenant sees\n%s", report)
	}
}
