//go:build release

package upgrade

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// A released mount dies with a write that it has not committed.
func TestReleasedWriterOutdatesDiskCache(t *testing.T) {
	c := cluster.Start(t, cluster.Options{Memory: true, Open: true, MasterArgs: []string{"--lease-time", "2s", "--session-timeout", "5s"}})
	reader := c.Mount("--cache-dir", t.TempDir())
	c.Shell(reader.Path, "printf old >f")
	for options, text := range map[string]string{"rw": "one", "no-leases": "two"} {
		cluster.Until(t, cluster.StartLimit, "the file is cached", func() error {
			_, err := c.Tool("warmup", reader.Path).Wait(cluster.JobLimit)
			return err
		})
		writer := c.NewMount("-o", options)
		writer.UseBinaries(*releaseDir)
		writer.Launch()
		writer.WaitReady()
		f, err := os.OpenFile(filepath.Join(writer.Path, "f"), os.O_WRONLY, 0)
		expect.NoError(t, err)
		_, err = f.WriteString(text)
		expect.NoError(t, err, unix.Fdatasync(int(f.Fd())))
		writer.Kill()
		f.Close()
		if got := c.Shell(reader.Path, "dd if=f iflag=direct status=none"); got != text {
			t.Errorf("after a writer with -o %s, the file holds %q, want %q", options, got, text)
		}
	}
}
