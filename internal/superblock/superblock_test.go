package superblock

import (
	"bytes"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
)

var goldenSuperblock = Superblock{
	Cluster:     ClusterText(uuid.MustParse("01234567-89ab-4def-8123-456789abcdef")),
	Node:        3,
	Instance:    uuid.MustParse("11111111-2222-4333-8444-555555555555"),
	Dir:         uuid.MustParse("aaaaaaaa-bbbb-4ccc-8ddd-eeeeeeeeeeee"),
	ChunkSize:   64 << 20,
	Incarnation: 12,
	Epoch:       4,
	Clean:       true,
}

func TestSuperblockGolden(t *testing.T) {
	golden, err := os.ReadFile("testdata/superblock")
	if err != nil {
		t.Fatal(err)
	}
	if got := goldenSuperblock.Encode(); !bytes.Equal(got, golden) {
		t.Errorf("encoded\n%s\nwant\n%s", got, golden)
	}
	if got, err := Decode(golden); err != nil || got != goldenSuperblock {
		t.Errorf("decoded %+v, %v", got, err)
	}
}

func TestSuperblockRefusesEveryFlippedBit(t *testing.T) {
	text := goldenSuperblock.Encode()
	for i := range len(text) * 8 {
		bad := bytes.Clone(text)
		bad[i/8] ^= 1 << (i % 8)
		if sb, err := Decode(bad); err == nil {
			t.Fatalf("bit %d flipped: accepted as %+v", i, sb)
		}
	}
	for n := range text {
		if _, err := Decode(text[:n]); !errors.Is(err, proto.Damaged) {
			t.Fatalf("cut to %d bytes: %v", n, err)
		}
	}
}

func TestSuperblockOfNewerFormat(t *testing.T) {
	_, err := Decode([]byte(Prefix + "5\nwhatever comes\n"))
	if !errors.Is(err, proto.NewerFormat) {
		t.Fatalf("got %v", err)
	}
}

func FuzzSuperblock(f *testing.F) {
	f.Add(goldenSuperblock.Encode())
	f.Add((&Superblock{Instance: goldenSuperblock.Instance, Dir: goldenSuperblock.Dir}).Encode())
	f.Add((&Superblock{Instance: goldenSuperblock.Instance, Dir: goldenSuperblock.Dir, Compact: true, CopyFlags: true}).Encode())
	f.Add([]byte(Prefix + "99\n"))
	f.Add([]byte(strings.Repeat("\n", 5000)))
	f.Fuzz(func(t *testing.T, text []byte) {
		sb, err := Decode(text)
		if err != nil {
			return
		}
		if again, err := Decode(sb.Encode()); err != nil || again != sb {
			t.Fatalf("%+v encoded and decoded is %+v, %v", sb, again, err)
		}
	})
}

func TestSuperblockLaterFormatsGolden(t *testing.T) {
	for name, format := range map[string]int{"superblock2": 2, "superblock3": 3, "superblock4": 4} {
		golden, err := os.ReadFile("testdata/" + name)
		if err != nil {
			t.Fatal(err)
		}
		want := goldenSuperblock
		want.Compact, want.CopyFlags, want.Grouped = true, format >= 3, format == 4
		if got := want.Encode(); !bytes.Equal(got, golden) {
			t.Errorf("encoded\n%s\nwant\n%s", got, golden)
		}
		if got, err := Decode(golden); err != nil || got != want {
			t.Errorf("%s: decoded %+v, %v", name, got, err)
		}
	}
}
