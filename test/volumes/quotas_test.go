package volumes

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func init() {
	cluster.Register("fill", fill)
	cluster.Register("store to a hole", storeToHole)
}

const exceeded = "Disk quota exceeded"

func newQuotaScene(t *testing.T, o cluster.Options) scene {
	o.Chunkservers = 1
	return newScene(t, o)
}

// exceeds runs scripts that must each fail with EDQUOT.
func (s scene) exceeds(dir string, scripts ...string) {
	s.t.Helper()
	for _, script := range scripts {
		s.expect(script, s.Command("/", "bash", "-c", `cd "$0"; `+script, dir), false, []string{exceeded})
	}
}

func (s scene) prints(dir, script, want string) {
	s.t.Helper()
	if got := oneLine(s.Shell(dir, script)); got != want {
		s.t.Errorf("%s prints %q, want %q", script, got, want)
	}
}

func (s scene) used(path string) (u struct{ Bytes, Inodes uint64 }) {
	s.t.Helper()
	expect.NoError(s.t, json.Unmarshal([]byte(s.says("volume info --json "+path)), &u))
	return u
}

func TestCallsThatExceedAQuotaFail(t *testing.T) {
	s := newQuotaScene(t, cluster.Options{})
	m, other := s.Mount(), s.Mount()
	v := filepath.Join(m.Path, "v")
	s.says("volume create "+v, "/v is now a volume")
	s.says("quota set :/v --bytes 4M --inodes 6", "0 B 4.0 MiB 1 6 /v")
	s.Shell(v, "head -c 3M /dev/urandom >a; mkdir d")
	s.prints(v, "df -B1M --output=size,used,avail,itotal,iused . | tail -1", "4 3 1 6 3")
	s.says("df :/v", "4.0 MiB 3.0 MiB 1.0 MiB 75%")
	s.exceeds(v, "fallocate -l 2M b", "cp a b", "dd if=/dev/zero of=b bs=64k")
	s.prints(v, "stat -c %s b", "1048576")
	s.exceeds(filepath.Join(other.Path, "v"), "echo >>b", "echo >d/c")

	// These add no block.
	s.Shell(v, "dd if=/dev/urandom of=a bs=1M count=3 conv=notrunc,fsync; truncate -s 1G d/c; ln a d/link; mv d/link d/moved")
	s.expect("a store to a hole", s.Job("store to a hole", filepath.Join(v, "d/c")), false, []string{"msync: disk quota exceeded"})
	s.Shell(v, "touch last")
	s.exceeds(v, "touch e", "mkdir e", "ln -s a e", "mkfifo e")
	s.Shell(v, "mkdir -p d; touch a; head -c 5M /dev/zero >../outside")
	s.expect("health", s.Tool("health"), false, []string{`1 quota is near or at the limit: "/v" (all files) at 100%`})

	// What one mount deletes, another can use at once.
	s.Shell(v, "rm a d/moved")
	s.Shell(filepath.Join(other.Path, "v"), "head -c 3M /dev/zero >again")
	s.says("quota set :/v --bytes 1M", "warning: /v already uses 4.0 MiB")
	s.exceeds(v, "echo >>b")
	s.Shell(v, "truncate -s 0 b; rm again; echo >>b")
	s.says("quota set :/v --bytes none --inodes 0", "4.0 KiB - 5 - /v")
	s.Shell(v, "head -c 5M /dev/zero >big; touch e f g")
	s.says("fsck")
	s.says("health")
}

// storeToHole dirties the first page of a file through a mapping.
func storeToHole(args []string) error {
	f, err := os.OpenFile(args[0], os.O_RDWR, 0)
	if err != nil {
		return err
	}
	page, err := unix.Mmap(int(f.Fd()), 0, 4096, unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return err
	}
	page[0] = 1
	return os.NewSyscallError("msync", unix.Msync(page, unix.MS_SYNC))
}

func TestQuotasOfUsersGroupsAndNestedVolumes(t *testing.T) {
	cluster.NeedsRoot(t, "chown")
	s := newQuotaScene(t, cluster.Options{})
	m := s.Mount()
	s.Shell(m.Path, "mkdir -p home/inner; cd home/inner; for f in a b c; do head -c 1M /dev/zero >$f; done; ln a link")
	walked := s.says("du -s :/home")
	s.says("quota set :/home --user 4001 --bytes 2M", "/home is now a volume")
	s.says("quota set :/home --group 4002 --inodes 1")
	s.says("quota set :/home/inner --bytes 5M")
	if counted := s.says("du -s :/home"); counted != walked {
		t.Errorf("du of a volume prints %q, and of the plain directory %q", counted, walked)
	}
	inner := filepath.Join(m.Path, "home/inner")
	s.Shell(inner, "chown 4001 a b; chgrp 4002 c; head -c 1M /dev/zero >>c")
	s.exceeds(inner, "chown 4001 c", "chgrp 4002 a", "echo >>a", "head -c 2M /dev/zero >>c",
		"exec 3>../open; echo >&3; chown 4001 ../open")
	s.Shell(inner, "chown 0 b; echo >../new; chown 4001 ../new; echo >>../new")
	s.says("quota get :/home/inner", "5.0 MiB 5.0 MiB 4 - /home/inner", "1.0 MiB 2.0 MiB 2 - /home, user 4001", "1 1 /home, group 4002")
	if out := s.says("quota list --user 4001"); strings.Count(out, "\n") != 2 {
		t.Errorf("the quotas of one user:\n%s", out)
	}
	s.says("volume remove :/home/inner --yes")
	if out := s.says("volume list"); strings.Contains(out, "inner") || !strings.Contains(out, "/home") {
		t.Errorf("after removing a volume:\n%s", out)
	}
	s.says("fsck")
}

func TestBadInputMakesNoVolume(t *testing.T) {
	s := newQuotaScene(t, cluster.Options{Secure: true})
	s.says("mkdir -p :/d :/tenant")
	s.Tool("cp", "/dev/null", ":/file").Must()
	for command, phrase := range map[string]string{
		"quota set :/d":                                "missing limit",
		"quota set :/d --bytes lots":                   "not a size",
		"quota set :/d --inodes 1.5":                   "not a count",
		"quota set :/d --inodes 99999999999T":          "too large",
		"quota set :/d --bytes 1G --user no-such-user": "no such user",
		"quota set :/d --bytes 1G --user 1 --group 1":  "exclude each other",
		"quota set :/d --bytes 0":                      "plain directory",
		"quota get :/d --bytes 1G":                     "only to 'quota set'",
		"quota set :/file --bytes 1G":                  "not a directory",
		"quota set :/missing --bytes 1G":               "not found",
		"volume create :/missing/v":                    "no such file",
		"volume create :/":                             "already a volume",
		"volume grow :/d":                              "unknown action",
	} {
		s.refuses(command, phrase)
	}
	as := func(name string, manage bool) string {
		return " --credentials " + s.Join(name, auth.RoleClient, &pb.Export{Path: "/tenant", Manage: manage})
	}
	user, manager := as("user", false), as("manager", true)
	s.refuses("volume create :/tenant/v"+user, "--manage")
	s.refuses("quota set :/tenant --bytes 1G"+user, "--manage")
	s.refuses("snapshot create :/tenant s"+user, `snapshot of "/tenant"`)
	s.refuses("quota set :/d --bytes 1G"+manager, `limited to "/tenant"`)
	s.says("quota set :/tenant --bytes 1G" + manager)
	s.says("volume create :/tenant/v" + manager)
	s.says("quota set :/tenant/v --inodes 1.5k"+manager, "1,500 /tenant/v")
	s.says("quota get :/tenant/v"+user, "1,500 /tenant/v", "1.0 GiB 2 - /tenant")
	s.says("volume list"+user, "/tenant/v")
	s.says("quota list"+user, "/tenant/v")
	s.says("events", "created the volume /tenant/v")
	var volumes []struct{ Path string }
	if err := json.Unmarshal([]byte(s.says("volume list --json")), &volumes); err != nil || fmt.Sprint(volumes) != "[{/} {/tenant} {/tenant/v}]" {
		t.Errorf("volumes %v: %v", volumes, err)
	}
}

// fill writes files in a new directory until a write or create exceeds the quota, and prints how
// many bytes were accepted. Nothing else may fail, and the files must have all those bytes.
func fill(args []string) error {
	dir, total := args[0], 0
	size, _ := strconv.Atoi(args[1])
	data, full := make([]byte, size), os.Mkdir(dir, 0o755)
	for n := 0; full == nil; n++ {
		var f *os.File
		if f, full = os.Create(filepath.Join(dir, fmt.Sprint(n))); full != nil {
			break
		}
		written := 0
		for i := 0; i < 20 && full == nil && size > 0; i++ {
			var k int
			k, full = f.Write(data)
			written += k
		}
		if err := errors.Join(f.Sync(), f.Close()); err != nil {
			return err
		}
		if info, err := os.Stat(f.Name()); err != nil || info.Size() != int64(written) {
			return fmt.Errorf("%s has not its %d bytes: %v", f.Name(), written, err)
		}
		total += written
	}
	if !errors.Is(full, unix.EDQUOT) {
		return full
	}
	fmt.Print(total)
	return nil
}

// race has every mount fill a volume, runs meanwhile, and returns the bytes that they have written.
func (s scene) race(volume string, size int, meanwhile func()) (total uint64) {
	var jobs []*cluster.Job
	for i, m := range s.Mounts {
		jobs = append(jobs, s.Job("fill", filepath.Join(m.Path, volume, fmt.Sprint(i)), fmt.Sprint(size)))
	}
	meanwhile()
	for _, job := range jobs {
		n, err := strconv.ParseUint(job.Must(), 10, 64)
		if total += n; err != nil {
			s.t.Fatal(err)
		}
	}
	return total
}

func TestEightMountsRaceTowardsAQuota(t *testing.T) {
	const limit = 64 << 20
	s := newQuotaScene(t, cluster.Options{})
	for range 8 {
		s.Mount()
	}
	s.says("mkdir :/bytes :/inodes")
	s.says("quota set :/bytes --bytes 64M")
	s.says("quota set :/inodes --inodes 800")
	written := s.race("bytes", 100_000, func() {})
	if used := s.used(":/bytes").Bytes; used > limit || written > used || written < limit*99/100 {
		t.Errorf("%d bytes were written, and %d count against a limit of %d", written, used, limit)
	}
	if s.race("inodes", 0, func() {}); s.used(":/inodes").Inodes != 800 {
		t.Errorf("%+v under a limit of 800 inodes", s.used(":/inodes"))
	}
	s.prints(s.Mounts[0].Path, "find inodes | wc -l", "800")
	s.says("fsck")
}

func TestAQuotaHoldsThroughAFailover(t *testing.T) {
	const limit = 32 << 20
	s := newQuotaScene(t, cluster.Options{Masters: 3})
	for range 3 {
		s.Mount()
	}
	s.says("mkdir :/v")
	s.says("quota set :/v --bytes 32M")
	leader := s.Leader()
	written := s.race("v", 4096, func() {
		cluster.Until(t, time.Minute, "a mount has written a file", func() error {
			_, err := s.Command("/", "test", "-e", filepath.Join(s.Mounts[0].Path, "v/0/1")).Wait(cluster.JobLimit)
			return err
		})
		leader.Kill()
	})
	if used := s.used(":/v").Bytes; used != limit || written != limit {
		t.Errorf("%d bytes were written, and %d count against a limit of %d", written, used, limit)
	}
}
