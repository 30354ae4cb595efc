package wal

import (
	"encoding/hex"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/proto"
)

func tailAfter(index, term uint64) []consensus.Record {
	return []consensus.Record{
		{Kind: consensus.Empty, Index: index, Term: term},
		{Op: 1, Index: index + 1, Term: term, Data: []byte("discarded")},
	}
}

func TestGoldenDiscardedTail(t *testing.T) {
	name, content := encodeDiscarded(tailAfter(2, 1))
	path := filepath.Join("testdata", name+".hex")
	if *update {
		must(t, os.WriteFile(path, []byte(hex.Dump(content)), 0o644))
	}
	want, err := os.ReadFile(path)
	must(t, err)
	if hex.Dump(content) != string(want) {
		t.Errorf("got\n%swant\n%s", hex.Dump(content), want)
	}
}

func TestDiscardedTailReplaysOnlyAfterItsOwnLog(t *testing.T) {
	m := disk.NewMem()
	synctest.Test(t, func(t *testing.T) {
		opts := tiny(m)
		opts.Replicated = true
		g, _ := start(t, opts)
		for _, text := range []string{"first", "second", "third"} {
			propose(t, g, text)
		}
		must(t, g.Close())
		replay := func(records []consensus.Record, damage byte) ([]string, error) {
			name, content := encodeDiscarded(records)
			content[len(content)-1] ^= damage
			write(t, m, name, content)
			j := &journal{}
			opts.Dir = "/meta/" + name
			err := Replay(opts, j)
			return j.entries, err
		}
		entries, err := replay(tailAfter(2, 1), 0)
		must(t, err)
		equal(t, entries, []string{"first", "second", "discarded"})
		if _, err := replay(tailAfter(2, 1), 1); proto.KindOf(err) != proto.Damaged {
			t.Errorf("a damaged tail: %v", err)
		}
		for _, other := range [][]consensus.Record{tailAfter(2, 2), tailAfter(9, 1)} {
			if _, err := replay(other, 0); proto.KindOf(err) != proto.Invalid {
				t.Errorf("a tail after record %d of term %d: %v", other[0].Index, other[0].Term, err)
			}
		}
	})
}

func TestDiscardedTailsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := disk.NewMem()
		g, _ := start(t, tiny(m))
		defer g.Close()
		synctest.Wait()
		g.appending <- struct{}{}
		for i := range uint64(maxDiscarded + 3) {
			must(t, g.keepDiscarded(tailAfter(i+1, 1)))
		}
		<-g.appending
		found, err := listFolder(m, "/meta")
		must(t, err)
		if len(found.discarded) != maxDiscarded || found.discarded[0].after != 4 {
			t.Errorf("it keeps %v", found.discarded)
		}
		found.checkpoints = []uint64{2, 3, 50}
		if recent, old := found.baseOfDiscarded(100), found.baseOfDiscarded(100+discardedWindow); recent != 3 || old < 50 {
			t.Errorf("it keeps checkpoint %d for recent tails and %d for old ones", recent, old)
		}
	})
}
