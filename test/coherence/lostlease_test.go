package coherence

import (
	"cmp"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func init() { cluster.Register("map across a fault", mapAcrossFault) }

// A mapping has a clean and a dirty page when its mount loses the lease, and another mount writes to
// both. The mapping's stores and the other mount's writes all survive. G3
func TestMappingAfterLostLease(t *testing.T) {
	testsize.Timers(t)
	for name, during := range map[string]func(c *cluster.Cluster, a *cluster.Mount, write func()){
		"recall": func(_ *cluster.Cluster, _ *cluster.Mount, write func()) { write() },
		"master restart": func(c *cluster.Cluster, _ *cluster.Mount, write func()) {
			c.Master.Kill()
			c.Master.Launch()
			write()
		},
		"session end": func(_ *cluster.Cluster, a *cluster.Mount, write func()) {
			a.Pause()
			defer a.Resume()
			write()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster.NeedsLeases(t)
			o := cluster.Options{ChunkSize: 1 << 20, MasterArgs: []string{"--lease-time", "3s"}, Memory: true}
			c := cluster.Start(t, o)
			a, b := c.Mount(), c.Mount()
			c.Shell(b.Path, "printf 'old.%4092sold.%4092s' '' '' >file")
			job := c.Job("map across a fault", a.Path+"/file", b.Path+"/file")
			expect.PrintedOrEnded(t, job, cluster.JobLimit, "mapped")
			during(c, a, func() {
				c.Shell(b.Path, "for n in 0 1; do printf NEW | dd of=file bs=4096 seek=$n conv=notrunc,fsync; done")
			})
			job.Signal(syscall.SIGUSR1)
			job.Must()
		})
	}
}

func mapAcrossFault(paths []string) error {
	written := make(chan os.Signal, 1)
	signal.Notify(written, syscall.SIGUSR1)
	fd, err := unix.Open(paths[0], unix.O_RDWR, 0)
	orPanic(err)
	memory := mapShared(fd, 2*pageSize, unix.PROT_READ|unix.PROT_WRITE)
	_, err = os.ReadFile(paths[1]) // makes the lease a shared one
	orPanic(err)
	memory[3] = '1'
	fmt.Println("mapped", memory[pageSize])
	<-written
	memory[pageSize+3] = '2'
	orPanic(unix.Msync(memory, unix.MS_SYNC))
	other, otherErr := os.ReadFile(paths[1])
	own, ownErr := os.ReadFile(paths[0])
	orPanic(cmp.Or(otherErr, ownErr))
	for view, data := range map[string][]byte{"the other mount": other, "read": own, "the mapping": memory} {
		if got := string(data[:4]) + string(data[pageSize:][:4]); got != "NEW1NEW2" {
			return fmt.Errorf("%s shows %q", view, got)
		}
	}
	return nil
}
