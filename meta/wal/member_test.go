package wal

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/proto"
)

var goldenMember = memberState{
	Identity: Identity{Cluster: proto.ClusterID{1, 2, 3}, Group: 0x1122334455667788, Self: consensus.Founder},
	term:     1, vote: consensus.Founder, members: founderAlone,
}

var withLearner = consensus.Membership{Members: []consensus.Member{
	{ID: consensus.Founder, Address: "one:9420"}, {ID: 7, Address: "two:9420", Learner: true},
}}

// The fixture has the member file, a checkpoint of version 2, and every kind of record.
func TestGoldenMemberDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := disk.NewMem()
		must(t, Join(m, "/meta", func() (Identity, consensus.Membership, error) { return goldenMember.Identity, founderAlone, nil }))
		g, _ := start(t, tiny(m))
		defer g.Close()
		lead, err := g.Lead(t.Context())
		must(t, err)
		for _, r := range []consensus.Record{{Op: 1, Data: []byte("first")}, consensus.ChangeTo(withLearner, 7), {Kind: consensus.Audit}} {
			_, err := lead.Append(t.Context(), r)
			must(t, err)
		}
		must(t, g.Checkpoint(t.Context()))
		propose(t, g, "second")

		fixture := disk.NewMem()
		must(t, fixture.Mkdir("/meta", 0o755))
		for _, name := range []string{memberName, segmentName(1), checkpointName(4)} {
			got := read(t, m, name)
			if name == segmentName(1) {
				got = bytes.TrimRight(got, "\x00") // the space prepared
			}
			path := filepath.Join("testdata", "group-"+name+".hex")
			if *update {
				must(t, os.WriteFile(path, []byte(hex.Dump(got)), 0o644))
			}
			want, err := os.ReadFile(path)
			must(t, err)
			if hex.Dump(got) != string(want) {
				t.Errorf("%s:\n%swant\n%s", name, hex.Dump(got), want)
			}
			write(t, fixture, name, undump(t, want))
		}
		reopened, j := start(t, tiny(fixture))
		defer reopened.Close()
		_, err = reopened.Lead(t.Context())
		must(t, err)
		equal(t, j.entries, []string{"first", "second"})
		if view := reopened.Node().View(); reopened.Identity() != goldenMember.Identity || view.Find(7).Member != withLearner.Members[1] {
			t.Errorf("it is %+v in %+v", reopened.Identity(), view)
		}
	})
}

func TestUnreadableMemberFileIsRefused(t *testing.T) {
	m := written(t, tiny(nil), 3)
	good := goldenMember.encode()
	for i := range good {
		flipped := bytes.Clone(good)
		flipped[i] ^= 1
		write(t, m, memberName, flipped)
		refused(t, tiny(m), proto.Damaged, memberName, "--join")
	}
	binary.LittleEndian.PutUint32(good[8:], memberVersion+1)
	binary.LittleEndian.PutUint32(good[12:], memberSum(good))
	write(t, m, memberName, good)
	refused(t, tiny(m), proto.NewerFormat, "format version 2")

	ahead := goldenMember
	ahead.commit = 4
	write(t, m, memberName, ahead.encode())
	refused(t, tiny(m), proto.Damaged, "the log ends at record 3")
}

func TestRefusedJoinLeavesNothing(t *testing.T) {
	m := disk.NewMem()
	err := Join(m, "/meta", func() (Identity, consensus.Membership, error) { return Identity{}, founderAlone, proto.Busy })
	if _, left := m.Stat("/meta"); !errors.Is(err, proto.Busy) || !errors.Is(left, fs.ErrNotExist) {
		t.Errorf("got %v; the directory: %v", err, left)
	}
}

func FuzzMember(f *testing.F) {
	retired := goldenMember
	retired.retired, retired.installing, retired.members = "a reason", true, withLearner
	f.Add(goldenMember.encode())
	f.Add(retired.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if b = bytes.Clone(b); len(b) >= 16 {
			binary.LittleEndian.PutUint32(b[12:], memberSum(b))
		}
		if m, err := decodeMember(b); err == nil && !bytes.Equal(m.encode(), b) {
			t.Fatalf("%x is encoded as %x", b, m.encode())
		}
	})
}
