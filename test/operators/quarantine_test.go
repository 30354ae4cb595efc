package operators

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
)

func TestLostChunksOutlastTheirFiles(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{
		Chunkservers: 4, Racks: 1, Labels: []string{"away", "away", "away", "here"}, Replicas: 1, ChunkSize: 4 << 20, Memory: true, Background: -1,
	})
	m, local := c.Mount(), t.TempDir()
	sh := func(script string) string {
		t.Helper()
		return c.Shell(m.Path, fmt.Sprintf("L=%q; distrifs() { %q \"$@\"; }\n", local, cluster.Binary(t, "distrifs"))+script)
	}
	sh("mkdir plain coded")
	tool(t, c, 0, "", "policy", "set", ":/", "--replicas", "1", "--label", "here")
	tool(t, c, 0, "", "policy", "set", ":/plain", "--replicas", "1", "--label", "away")
	tool(t, c, 0, "", "policy", "set", ":/coded", "--erasure", "2+1", "--after", "1s", "--label", "away")
	files := []string{"plain/deleted", "plain/truncated", "plain/overwritten", "plain/replaced", "coded/deleted"}
	inodes := strings.Fields(sh(`for f in ` + strings.Join(files, " ") + `; do
		case $f in plain/deleted) n=5000000;; coded/*) n=3000000;; *) n=100;; esac
		head -c $n /dev/urandom | tee $f >$L/${f/\//-}; sync $f; stat -c %i $f
	done; echo intact >intact; sync intact`))
	untilShown(t, c, "ok 2+1 shards", "files", ":/coded/deleted")
	cluster.Until(t, time.Minute, "the coded chunk's replicas are gone", func() error {
		if found := c.ChunkFiles(); len(found) != 9 {
			return fmt.Errorf("found %v", found)
		}
		return nil
	})
	away := c.Chunkservers[:3]
	for _, p := range away {
		p.Kill()
	}
	untilShown(t, c, "missing 6 ", "status")

	sh(`rm plain/deleted coded/deleted intact; truncate -s 0 plain/truncated
		echo new >new; mv new plain/replaced; : >plain/overwritten; sync . plain/*`)
	untilShown(t, c, "missing 0 ", "status")
	tool(t, c, 0, "go to the quarantine", "events")
	untilShown(t, c, "being deleted 0", "status")
	c.Master.Stop()
	c.Master.Launch()
	var dirs string
	for _, p := range away {
		p.Launch()
		dirs += " " + filepath.Join(p.Dir, "quarantine")
	}
	cluster.Until(t, time.Minute, "the replicas and shards are in quarantine", func() error {
		if found := sh("find" + dirs + " -type f"); strings.Count(found, "chunk-") != 8 {
			return fmt.Errorf("found %s", found)
		}
		return nil
	})

	// As in the manual.
	for i, name := range files[:4] {
		sh(`cd $L; rm -f saved; for f in $(find` + dirs + ` -name '*.inode-` + inodes[i] + `.*'); do
				n=${f##*.index-}; head -c ${f##*.bytes-} $f | dd of=saved bs=4M seek=${n%%.*} conv=notrunc iflag=fullblock status=none
			done; cmp saved ` + strings.ReplaceAll(name, "/", "-"))
	}
	sh(`cd $L; set -- $(find` + dirs + ` -name '*.inode-` + inodes[4] + `.index-0.*'); ls $*; test $# = 3
		for pair in "$1 $2" "$2 $3" "$1 $3"; do distrifs quarantine --decode $pair | cmp - coded-deleted; done
		if distrifs quarantine --decode $1 2>said; then exit 1; fi; grep -q 'needs 2' said
		test -z "$(ls ` + filepath.Join(c.Chunkservers[3].Dir, "quarantine") + `)"`)
	untilShown(t, c, "are in quarantine", "health")
}
