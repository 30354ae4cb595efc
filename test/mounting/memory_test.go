package mounting

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distrifs/distrifs/fusefs"
	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

const (
	memoryLimit = 256 << 20
	patience    = 10 * time.Minute // under emulation
)

var (
	fileMiB = flag.Int("memory.mib", 6, "size of each of the 64 coded files")
	files   = flag.Int("memory.files", 0, "also create and list this many files")
)

// family returns a process and its descendants, apart from the short-lived helper.
func family(pid string) []string {
	pids := []string{pid}
	lists, _ := filepath.Glob("/proc/" + pid + "/task/*/children")
	for _, list := range lists {
		children, _ := os.ReadFile(list)
		for child := range strings.FieldsSeq(string(children)) {
			if args, _ := os.ReadFile("/proc/" + child + "/cmdline"); len(args) > 0 && string(args) != fusefs.HelperName+"\x00" {
				pids = append(pids, family(child)...)
			}
		}
	}
	slices.Sort(pids)
	return pids
}

// peakSize sums the peak resident sizes of processes, and counts the program that they share once.
func peakSize(t *testing.T, pids []string) int {
	private, program := 0, 0
	for _, pid := range pids {
		status, err := os.ReadFile("/proc/" + pid + "/status")
		field := func(name string) (kib int) {
			_, value, _ := strings.Cut(string(status), name)
			if _, scanErr := fmt.Sscan(value, &kib); scanErr != nil {
				t.Fatalf("process %s has ended: %v", pid, err)
			}
			return kib << 10
		}
		private, program = private+field("VmHWM:")-field("RssFile:"), max(program, field("RssFile:"))
	}
	return private + program
}

func TestMountUnderAMemoryLimit(t *testing.T) {
	cluster.NeedsProgram(t, "fio")
	cgroup := cluster.LimitedCgroup(t, memoryLimit)
	c := cluster.Start(t, cluster.Options{Chunkservers: 6, Racks: 6, Replicas: 2, Memory: true, Plain: true, Open: true,
		MasterArgs: []string{"--repair-delay", "1h"}})
	dir := filepath.Join(c.Dir, "limited")
	start := fmt.Sprintf(`echo $$ >%q/cgroup.procs; exec "$@"`, cgroup)
	if cgroup == "" {
		t.Log("cannot make a cgroup with a memory limit; passing the limit as an option")
		start = fmt.Sprintf(`exec "$@" -o memory-limit=%d`, memoryLimit)
	}
	mount := c.Command(c.Dir, "sh", "-ec", "mkdir limited; echo $$ >pid; "+start, "sh",
		cluster.Binary(t, "distrifs-mount"), "-f", "-o", "no-short-circuit,auto_unmount", c.MasterList(), dir)
	t.Cleanup(func() { _ = mounts.Unmount(dir, syscall.MNT_DETACH) }) // fails unless the test did
	expect.While(t, mount, cluster.JobLimit, "it is mounted", func() error {
		_, err := syscall.Getxattr(dir, mounts.DescriptionXattr, nil)
		return err
	})
	pid := strings.TrimSpace(c.Shell(c.Dir, "cat pid"))
	processes := family(pid)

	run := func(name, script string) {
		t.Helper()
		began := time.Now()
		if out, err := c.Command(dir, "bash", "-euo", "pipefail", "-c", script).Wait(patience); err != nil {
			t.Fatalf("%s: %v\n%s\n%s", name, err, out, mount.Output())
		}
		now := family(pid)
		peak := peakSize(t, now)
		t.Logf("%s: %v; the peak so far is %d MiB", name, time.Since(began).Round(time.Millisecond), peak>>20)
		if peak >= memoryLimit || !slices.Equal(now, processes) {
			t.Fatalf("%s: a peak of %d MiB; the processes were %v and are %v\n%s", name, peak>>20, processes, now, mount.Output())
		}
	}
	const fio = "fio --minimal --verify=crc32c --verify_fatal=1 --verify_state_save=0 --fallocate=none --bs=1M "
	coded := fmt.Sprintf("%s --name=f --directory=coded --numjobs=64 --thread --size=%dM ", fio, *fileMiB)
	readers := func(state string) {
		run("64 readers, "+state, coded+"--rw=read")
		run("64 direct readers with deep queues, "+state, coded+"--rw=read --direct=1 --ioengine=libaio --iodepth=6")
	}

	run("mkdir", "mkdir coded")
	run("64 writers", coded+"--rw=write --do_verify=0 --end_fsync=1")
	run("direct writers with deep queues", fio+"--name=deep --numjobs=4 --size=64M --rw=randwrite --direct=1 --ioengine=libaio --iodepth=64; rm deep*")
	run("small random writes", fio+"--name=small --numjobs=4 --size=4M --rw=randwrite --bs=4k; rm small*")
	c.Tool("policy", "set", "-r", ":/coded", "--erasure", "4+2", "--after", "0s").Must()
	if usage := c.WaitPolicy(patience, "/coded"); usage.Coded.GetChunks() < 64 {
		t.Fatalf("the files are not coded: %v", usage)
	}
	readers("all shards present")
	if *files > 0 {
		run("many files", fmt.Sprintf(`perl -e 'for $d (1..%d) { mkdir $d; open F, ">$d/file-$_" or die $! for 1..1000 }'; ls -lR >/dev/null`, *files/1000))
	}
	c.Chunkservers[0].Kill()
	c.Chunkservers[1].Kill()
	readers("two shards missing")

	mount.Signal(syscall.SIGTERM)
	if out := mount.Must(); !strings.Contains(out, "limit=256MiB") {
		t.Errorf("the mount did not find its limit:\n%s", out)
	}
}
