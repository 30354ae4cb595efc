package files

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

const block = proto.BlockSize

// The scenarios share a cluster, whose start takes longer than they do.
func TestSpaceIsAccounted(t *testing.T) {
	testsize.Timers(t)
	c := cluster.Start(t, cluster.Options{ChunkSize: 1 << 20, Memory: true, MasterArgs: []string{"--lease-time", "1s"}})
	blocksAgainstModel(t, c)
	m, other := c.Mount(), c.Mount()

	// blocks NAME N checks st_blocks in 4 KiB blocks, first where the file was changed.
	prelude := fmt.Sprintf(`set -x
		blocks() { for dir in . %s; do test $(stat -c %%b $dir/$1) = $(($2 * 8)); done; }
		put() { dd if=/dev/urandom of=$1 bs=4K seek=$2 count=1 conv=notrunc status=none; }
		`, other.Path)
	c.Shell(m.Path, prelude+`
		truncate -s 1G image; for at in 0 100 255 256 70000 262143 100; do put image $at; done
		blocks image 6
		test $(tar -cSf - image | wc -c) -le 40960
		cp --sparse=auto image copy; blocks copy 6
		fallocate -p -o 400K -l 4K image; blocks image 5
		truncate -s 1M image; truncate -s 1G image; blocks image 2

		fallocate -l 3M space; blocks space 768; put space 300; blocks space 768
		fallocate -n -o 3M -l 1M space; put space 768; blocks space 1024
		fallocate -p -o 0 -l 2M space; blocks space 512
		fallocate -z -o 0 -l 8K space; blocks space 514`)
	m.Remount()
	c.Shell(m.Path, prelude+`test "$(ls -s --block-size=4K copy image space | xargs)" = "6 copy 2 image 514 space"`)

	// The block map lacks what a dead writer has not committed, so seeking must not rely on it.
	f, err := os.OpenFile(filepath.Join(m.Path, "image"), os.O_WRONLY, 0)
	expect.NoError(t, err)
	defer f.Close()
	if _, err := f.WriteAt([]byte("synced"), 50*block); err != nil {
		t.Fatal(err)
	}
	expect.NoError(t, unix.Fdatasync(int(f.Fd())))
	m.Kill()
	c.Shell(t.TempDir(), "tar -cSf - -C "+other.Path+" image | tar -xSf -; grep -qa synced image")
}

// blocksAgainstModel has two clients take turns on a file. st_blocks must be exact for the writer
// at every step, whether or not it has committed, and for the other client whenever it looks.
func blocksAgainstModel(t *testing.T, c *cluster.Cluster) {
	const blocks = 3 << 20 / block
	must := func(err error) {
		t.Helper()
		expect.NoError(t, err)
	}
	ctx, rnd := t.Context(), rand.New(rand.NewPCG(5, 6))
	writer, reader := c.Client(), c.Client()
	f, err := writer.Create(ctx, "/model")
	must(err)
	defer func() { must(f.Close()) }()
	var counted [blocks]byte
	mark := func(off, end int64, on byte) {
		for b := off / block; b*block < end; b++ {
			counted[b] = on
		}
	}
	check := func(what string, attr client.Attr) {
		t.Helper()
		want := uint64(bytes.Count(counted[:], []byte{1})) * 8
		if attr.Blocks != want && (want != 0 || attr.Blocks != 8) { // an emptied chunk counts one block
			t.Fatalf("%s: st_blocks is %d, want %d", what, attr.Blocks, want)
		}
	}
	for step := range 300 {
		size, off, n := int64(f.Attr().Size), rnd.Int64N((blocks-16)*block), 1+rnd.Int64N(8*block)
		if rnd.IntN(3) == 0 {
			off = min(size, (blocks-16)*block)
		}
		op := rnd.IntN(16)
		switch op {
		default:
			_, err = f.WriteAt(bytes.Repeat([]byte{1}, int(n)), off)
			mark(off, off+n, 1)
		case 0:
			if err = f.Truncate(ctx, off); off <= size {
				clear(counted[(off+block-1)/block:])
			}
		case 1:
			off, n = off/block*block, 16*block
			err = f.PunchHole(ctx, off, n)
			mark(off, off+n, 0)
		case 2:
			err = f.Allocate(ctx, off, n, rnd.IntN(2) == 0)
			mark(off, off+n, 1)
		case 3:
			err = f.ZeroRange(ctx, off, n, rnd.IntN(2) == 0)
			mark(off, off+n, 1)
		case 4, 5:
			err = f.Sync(ctx)
		case 6:
			attr, err := reader.Stat(ctx, "/model")
			must(err)
			if !cluster.WithoutLeases() { // otherwise it may have cached the attributes
				check(fmt.Sprintf("step %d, the other client", step), attr)
			}
		case 7:
			if must(f.Close()); rnd.IntN(2) == 0 {
				writer, reader = reader, writer
			}
			f, err = writer.OpenFile(ctx, "/model", os.O_RDWR, 0)
		}
		must(err)
		check(fmt.Sprintf("step %d, operation %d at %d", step, op, off), f.Attr())
	}
}
