package coherence

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
	"github.com/distrifs/distrifs/test/kernels"
)

func init() {
	cluster.Register("awaited files", findAwaitedFiles)
	cluster.Register("copied size", useCopiedSize)
}

func mountEmulating(c *cluster.Cluster, kernel string) *cluster.Mount {
	m := c.NewMount()
	m.Env = []string{kernels.EmulationVariable + "=" + kernel}
	m.Launch()
	m.WaitReady()
	return m
}

// The entry notification of Linux 6.19 ignores negative entries and skips the directory's lock. Every
// worker of a mount must know that. G4
func TestWeakEntryNotifications(t *testing.T) {
	cluster.NeedsLeases(t)
	options := oneReplica
	options.MasterArgs = shippedLease
	c := cluster.Start(t, options)
	a, b := mountEmulating(c, "6.19"), mountEmulating(c, "6.19")
	c.Job("awaited files", a.Path, b.Path, "first").Must()
	_, err := b.Restart()
	expect.NoError(t, err)
	c.Job("awaited files", a.Path, b.Path, "restarted").Must()
	b.Crash()
	c.Job("awaited files", a.Path, b.Path, "crashed").Must()
	c.Job("claim jobs", a.Path, b.Path).Must()
	if log := b.Output(); strings.Count(log, "directory entries, so lookups are slower") != 3 {
		t.Errorf("not each of three workers has logged the fault:\n%s", log)
	}
}

// findAwaitedFiles has the second mount miss a name just before the first creates it. Each file has a
// directory of its own, because a contended one is not cached.
func findAwaitedFiles(args []string) error {
	const files = 40
	missed := 0
	for i := range files {
		dir := fmt.Sprint(args[2], i)
		orPanic(os.Mkdir(filepath.Join(args[0], dir), 0o755))
		for range 2 { // the first lookup only gets the lease
			if err := unix.Access(filepath.Join(args[1], dir, "file"), unix.F_OK); err != unix.ENOENT {
				return fmt.Errorf("before the create: %v", err)
			}
		}
		orPanic(os.WriteFile(filepath.Join(args[0], dir, "file"), nil, 0o644))
		if unix.Access(filepath.Join(args[1], dir, "file"), unix.F_OK) != nil {
			missed++
		}
	}
	if missed > 0 {
		return fmt.Errorf("%d of %d files were not found", missed, files)
	}
	return nil
}

// An append and a mapping use the kernel's size without asking for it. G3
func TestCopyRaisesTheKernelsSize(t *testing.T) {
	c := cluster.Start(t, oneReplica)
	c.Job("copied size", c.Mount().Path).Must()
}

func useCopiedSize(args []string) error {
	const size = 2*pageSize + 10
	orPanic(os.WriteFile(filepath.Join(args[0], "from"), []byte(strings.Repeat("x", size)), 0o644))
	from, to := mustOpen(args[0], "from", unix.O_RDONLY), mustOpen(args[0], "to", unix.O_WRONLY|unix.O_CREAT)
	appender := mustOpen(args[0], "to", unix.O_WRONLY|unix.O_APPEND)
	memory := mapShared(mustOpen(args[0], "to", unix.O_RDONLY), size, unix.PROT_READ)
	if n, err := unix.CopyFileRange(from, nil, to, nil, size, 0); n != size {
		return fmt.Errorf("%d bytes were copied: %v", n, err)
	}
	last := memory[size-1]
	_, err := unix.Write(appender, []byte("y"))
	if at, _ := unix.Seek(appender, 0, unix.SEEK_CUR); at != size+1 || last != 'x' || err != nil {
		return fmt.Errorf("the mapping ends with %q, and the append at %d (%v)", last, at, err)
	}
	return nil
}

func TestDoctorJudgesTheKernelByItsFeatures(t *testing.T) {
	c := cluster.Start(t, oneReplica)
	for kernel, want := range map[string]string{
		"5.10": "is not supported for mounts",
		"5.14": "It lacks reliable short reads",
		"5.15": "It lacks FUSE_TMPFILE",
		"6.19": "caches no directory entries",
	} {
		// The exit status depends on the machine.
		out, _ := c.Command("/", "env", kernels.EmulationVariable+"="+kernel, cluster.Binary(t, "distrifs"), "doctor").Wait(cluster.JobLimit)
		if out = strings.Join(strings.Fields(out), " "); !strings.Contains(out, want) || strings.Contains(out, "is supported") != (kernel != "5.10") {
			t.Errorf("Linux %s: want %q in %s", kernel, want, out)
		}
	}
}
