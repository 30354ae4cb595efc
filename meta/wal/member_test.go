package wal

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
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

func padded(b []byte) []byte { return slices.Concat(b, make([]byte, memberCopy))[:memberCopy] }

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
			if name == memberName {
				got = got[memberCopy:]
			}
			if name != checkpointName(4) {
				got = bytes.TrimRight(got, "\x00") // padding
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
			if want = undump(t, want); name == memberName {
				want = bytes.Repeat(padded(want), 2)
			}
			write(t, fixture, name, want)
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
	for _, i := range []int{0, 8, 12, 48, 72, 74, 80, memberCopy - 1} {
		flipped := bytes.Clone(good)
		flipped[i] ^= 1
		for _, oneIntact := range [][]byte{slices.Concat(flipped, good), slices.Concat(good, flipped)} {
			write(t, m, memberName, oneIntact)
			if id, _, err := ReadIdentity(m, "/meta"); id != goldenMember.Identity {
				t.Errorf("with one copy damaged at %d: %v", i, err)
			}
		}
		write(t, m, memberName, slices.Concat(flipped, flipped))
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
	f.Add(goldenMember.encode()[:200])
	f.Add(retired.encode()[:200])
	f.Fuzz(func(t *testing.T, b []byte) {
		b = padded(b)
		binary.LittleEndian.PutUint32(b[12:], memberSum(b))
		if m, err := decodeMember(b); err == nil && !bytes.Equal(m.encode(), b) {
			t.Fatalf("%x is encoded as %x", b, m.encode())
		}
	})
}
