//go:build release

package upgrade

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
)

var (
	release = flag.String("release", "", "directory with the programs of a release, named after it")
	record  = flag.Bool("record", false, "write the release's archives to testdata")
)

// Large files are compressible, but differ in every block.
const populate = `set -e; mkdir tree; cd tree
mkdir -p a/b/c many empty-dir; : >empty; echo small >a/b/c/small
printf '%4000d\n' $(seq 600) >large
cp --reflink=auto large shared
echo end | dd of=sparse bs=1 seek=5000000 status=none
head -c 100000 large >punched; fallocate -p -o 5000 -l 20000 punched
ln a/b/c/small hardlink; ln -s a/b/c/small symlink; ln -s nowhere dangling
mkfifo fifo; mknod device c 1 3
for i in $(seq 20); do echo $i >many/$i; done
echo odd >"$(printf 'space \303\244 \377')"; : >"$(printf '%0255d' 0)"
setfattr -n user.text -v value large; setfattr -n user.binary -v 0x00ff00 a
setfacl -m u:1234:rw punched; setfacl -d -m g:99:rx a/b
chown 1000:100 empty; chmod 4755 empty; chmod 1777 many; touch -d @-86400.5 empty
sync . large shared sparse punched hardlink many/* space*`

const modify = `set -e; cd tree
echo changed | dd of=shared bs=1 seek=1500000 conv=notrunc status=none
rm many/1?; mv many/2 many/3; mv a/b/c a/moved
echo reused >a/b/inherits; truncate -s 50001 punched; setfattr -n user.later -v 1 sparse
sync . shared punched a/b/inherits`

func init() {
	// Leaves a synced, growing file and an unlinked file open.
	cluster.Register("journal", func(args []string) error {
		for _, name := range []string{"unlinked", "journal"} {
			f, err := os.Create(filepath.Join(args[0], name))
			if err != nil {
				return err
			}
			defer f.Close()
			if name == "unlinked" {
				err = os.Remove(f.Name())
			}
			for i := 0; i < 20 && err == nil; i++ {
				if _, err = fmt.Fprintln(f, "record", i); err == nil {
					err = f.Sync()
				}
			}
			if err != nil {
				return err
			}
		}
		fmt.Println("synced")
		time.Sleep(cluster.JobLimit)
		return nil
	})
}

func releasedMount(c *cluster.Cluster) *cluster.Mount {
	m := c.NewMount()
	m.UseBinaries(*release)
	m.Launch()
	m.WaitReady()
	return m
}

// releasedCluster runs the release with a tree that is partly in a checkpoint, partly in the log.
func releasedCluster(t *testing.T) (*cluster.Cluster, *cluster.Mount) {
	if *release == "" {
		t.Fatal("-release is missing: run 'make test-upgrade'")
	}
	c := blankCluster(t)
	for _, p := range servers(c) {
		p.UseBinaries(*release)
	}
	c.Restart()
	m := releasedMount(c)
	c.Shell(m.Path, populate)
	c.Restart()
	c.Shell(m.Path, modify)
	return c, m
}

func TestRecordReleasedData(t *testing.T) {
	if !*record {
		t.Skip("only with -record")
	}
	for name, end := range map[string]func(*cluster.Process){"clean": (*cluster.Process).Stop, "killed": (*cluster.Process).Kill} {
		c, m := releasedCluster(t)
		tree := filepath.Join(m.Path, "tree")
		writer := c.Job("journal", tree)
		cluster.Until(t, cluster.StopLimit, "the journal is synced", func() error {
			if out := writer.Output(); !strings.Contains(out, "synced") {
				return fmt.Errorf("output %q", out)
			}
			return nil
		})
		if name == "clean" {
			writer.Kill()
		}
		// Reading the journal would commit its size, so the manifest is taken after archiving.
		end(m.Process)
		for _, p := range servers(c) {
			end(p)
		}
		writer.Kill()
		c.Shell(c.Dir, "for d in chunkserver-?; do echo earlier-boot >$d/boot; done; tar -cSf data.tar master chunkserver-?")
		c.Restart()
		shown := c.Shell(filepath.Join(releasedMount(c).Path, "tree"), manifest)
		check(t, os.WriteFile(filepath.Join(c.Dir, "manifest"), []byte(shown), 0o644))
		c.Shell(c.Dir, "tar -rf data.tar manifest && gzip -9n data.tar")
		archive := fmt.Sprintf("testdata/%s-%s.tar.gz", filepath.Base(*release), name)
		c.Command(".", "cp", filepath.Join(c.Dir, "data.tar.gz"), archive).Must()
	}
}
