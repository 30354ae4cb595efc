package chunkfile_test

import (
	"bytes"
	"errors"
	"hash/crc32"
	"os"
	"testing"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/proto"
)

var goldenFooter = chunkfile.Footer{
	Flags:    chunkfile.FlagWriting | chunkfile.FlagUnclean,
	Chunk:    uuid.MustParse("01234567-89ab-4def-0000-000300000007"),
	Version:  5,
	Length:   70000,
	Capacity: 1 << 20,
}

func provenFooter() chunkfile.Footer {
	f := goldenFooter
	f.Proof = chunkfile.ChecksumTable{1, 2, 3}.Prove(5000, 16_500, 9) // the entries 2, 3, 0 and 9
	return f
}

func TestFooterRefusesImpossibleProofs(t *testing.T) {
	for _, p := range []chunkfile.Proof{{Sum: 1}, {Synced: 2, End: 1}, {End: goldenFooter.Length + 1}} {
		f := goldenFooter
		f.Proof = p
		if _, err := chunkfile.DecodeFooter(FooterPage(f), 0); !errors.Is(err, proto.Damaged) {
			t.Errorf("%+v: %v", p, err)
		}
	}
}

func TestFooterGolden(t *testing.T) {
	ofCopy := goldenFooter
	ofCopy.Flags = chunkfile.FlagUnclean | chunkfile.FlagCopied | chunkfile.FlagOutdated
	for name, want := range map[string]chunkfile.Footer{"footer": goldenFooter, "footer-copy": ofCopy, "footer-proof": provenFooter()} {
		golden, err := os.ReadFile("testdata/" + name)
		if err != nil {
			t.Fatal(err)
		}
		if got := FooterPage(want); !bytes.Equal(got, golden) {
			t.Errorf("encoded % x\nwant    % x", got[:chunkfile.FooterUsed], golden[:chunkfile.FooterUsed])
		}
		if got, err := chunkfile.DecodeFooter(golden, 0); err != nil || got != want {
			t.Errorf("%s: decoded %+v, %v", name, got, err)
		}
	}
}

func TestFooterRefusesEveryFlippedBit(t *testing.T) {
	page := FooterPage(goldenFooter)
	for i := range len(page) * 8 {
		page[i/8] ^= 1 << (i % 8)
		if f, err := chunkfile.DecodeFooter(page, 0); !errors.Is(err, proto.Damaged) {
			t.Fatalf("bit %d flipped: %+v, %v", i, f, err)
		}
		page[i/8] ^= 1 << (i % 8)
	}
}

func TestFooterOfNewerFormat(t *testing.T) {
	page := FooterPage(goldenFooter)
	page[8] = chunkfile.NewestFormat + 1
	Resum(page)
	if _, err := chunkfile.DecodeFooter(page, 0); !errors.Is(err, proto.NewerFormat) {
		t.Fatalf("got %v", err)
	}
}

func FuzzFooter(f *testing.F) {
	f.Add(FooterPage(goldenFooter), false)
	f.Add(FooterPage(provenFooter()), true)
	f.Add(make([]byte, chunkfile.FooterPageSize), false)
	f.Add(make([]byte, chunkfile.FooterPageSize), true)
	f.Add([]byte(chunkfile.FooterMagic), false)
	f.Fuzz(func(t *testing.T, page []byte, fix bool) {
		if fix && len(page) == chunkfile.FooterPageSize { // let the fuzzer get past the checksum
			copy(page, chunkfile.FooterMagic)
			Resum(page)
		}
		got, err := chunkfile.DecodeFooter(page, 0)
		if err != nil {
			return
		}
		encoded := FooterPage(got)
		if at := len(page) - chunkfile.ReservationSize; got.Flags&chunkfile.FlagReserved != 0 {
			copy(encoded[at:], page[at:])
		}
		if got.Flags&chunkfile.FlagTagged != 0 {
			copy(encoded[chunkfile.FooterUsed:][:chunkfile.TagSize], page[chunkfile.FooterUsed:])
		}
		if !bytes.Equal(encoded, page) {
			t.Fatalf("%+v encodes to other bytes than it came from", got)
		}
	})
}

func TestEntryOfZerosIsZero(t *testing.T) {
	if chunkfile.ZeroSum != 0x98f94189 {
		t.Errorf("CRC-32C of a zero block is %08x: footer.go says otherwise", chunkfile.ZeroSum)
	}
	var none chunkfile.ChecksumTable
	if _, ok := none.Verify(7, chunkfile.ZeroBlock[:]); !ok {
		t.Error("a hole does not verify")
	}
	if _, ok := none.Verify(7, chunkfile.ZeroBlock[:100]); !ok {
		t.Error("the beginning of a hole does not verify")
	}
	block := chunkfile.ZeroBlock
	block[4095] = 1
	if _, ok := none.Verify(7, block[:]); ok {
		t.Error("a block with a byte and entry 0 verifies")
	}
	whole := chunkfile.ChecksumTable{chunkfile.EntryOf(crc32.Checksum(block[:], chunkfile.Castagnoli))}
	if _, ok := whole.Verify(0, block[:]); !ok {
		t.Error("a block with its own entry does not verify")
	}
	part := block
	part[4095] = 0
	part[0] = 1
	whole[0] = chunkfile.EntryOf(crc32.Checksum(part[:], chunkfile.Castagnoli))
	if _, ok := whole.Verify(0, part[:10]); !ok {
		t.Error("the beginning of a block that ends in zeros does not verify")
	}
}

func TestUnknownFooterFlagIsNewerFormat(t *testing.T) {
	for bit := 8; bit < 32; bit++ {
		if bit/8 == 2 { // part of the write count
			continue
		}
		f, page := goldenFooter, make([]byte, chunkfile.FooterPageSize)
		f.Flags |= 1 << bit
		f.Encode(page)
		if _, err := chunkfile.DecodeFooter(page, 0); proto.KindOf(err) != proto.NewerFormat {
			t.Errorf("flag bit %d: %v", bit, err)
		}
	}
}
