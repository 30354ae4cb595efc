package crash

import (
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

// Requests for a file whose only chunkserver is gone wait forever on a hard mount. They must not
// use up the kernel's background slots or the write buffer, which other files need.
func TestUnreachableFileDoesNotStallOthers(t *testing.T) {
	cluster.NeedsProgram(t, "fio")
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true})
	m := c.Mount() // its write buffer has 64 MiB
	c.Shell(m.Path, "dd if=/dev/zero of=read bs=1M count=16 conv=fsync; dd if=/dev/zero of=written bs=1M count=128 conv=fsync")
	c.Chunkservers[0].Kill()
	c.AddChunkserver()
	c.WaitAlive()
	m.Remount()

	stuck := []*cluster.Job{
		c.Command(m.Path, "fio", "--thread", "--name=vm", "--filename=read", "--readonly",
			"--rw=randread", "--bs=4k", "--direct=1", "--ioengine=libaio", "--iodepth=512", "--io_size=2M"),
		c.Command(m.Path, "dd", "if=/dev/zero", "of=written", "bs=1M", "count=128", "conv=notrunc,fsync"),
	}
	cluster.Until(t, cluster.StartLimit, "the writer waits", stuck[1].Blocked)
	// Several rounds, because fio does not say when its queue is full.
	c.Shell(m.Path, `for round in 1 2 3 4; do
		head -c 4M /dev/urandom >../source; cp ../source healthy-$round
		dd if=healthy-$round iflag=nocache count=0; cmp ../source healthy-$round; sleep 0.3
	done`)
	for _, job := range stuck {
		if job.Done() {
			t.Errorf("a job ended while its chunkserver was down: %s", job.Output())
		}
	}
	c.Chunkservers[0].Launch()
	for _, job := range stuck {
		job.Must()
	}
}
