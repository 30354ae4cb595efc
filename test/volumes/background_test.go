package volumes

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// Each round overwrites and syncs a file beside a new directory, and leaves an idle file to convert.
const work = `set -e; cd "$0"; mkdir dirs; head -c 1M /dev/urandom >"$1/idle"
	for ((n = 0; ; n++)); do
		head -c 64K /dev/urandom >"$1/part"
		dd if="$1/part" of=db bs=4K conv=notrunc,fsync status=none & mkdir dirs/$n; wait $!
		cmp db "$1/part"
		((n % 8)) || cp "$1/idle" idle-$((n / 8 % 16))
		[ ! -e "$1/stop" ] || break
	done
	echo $((n + 1))`

func TestProgramsDoNotNoticeTheBackground(t *testing.T) {
	cluster.NeedsRoot(t, "for the disk of the spare chunkserver")
	c := cluster.Start(t, cluster.Options{ChunkSize: 1 << 20, Memory: true, Background: 100 * time.Millisecond})
	m, local := c.Mount(), t.TempDir()
	job := c.Command("/", "bash", "-c", work, m.Path, local)
	expect.While(t, job, cluster.JobLimit, "every activity has had an effect", func() error {
		done := c.BackgroundDone()
		for _, name := range []string{"snapshots", "clones", "backups", "quota changes", "mirror rounds", "policy changes", "rebalances", "leader transfers", "mount restarts"} {
			if done[name] < 2 {
				return fmt.Errorf("too few %s: %v", name, done)
			}
		}
		return nil
	})
	expect.NoError(t, os.WriteFile(filepath.Join(local, "stop"), nil, 0o600))
	rounds := strings.TrimSpace(job.Must())
	c.Shell(c.Mount().Path, fmt.Sprintf(`test $(ls dirs | wc -l) = %s; cmp db %[2]s/part; for f in idle-*; do cmp $f %[2]s/idle; done`, rounds, local))
}
