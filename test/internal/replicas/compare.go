package replicas

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path"
	"time"

	"golang.org/x/sys/unix"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/erasure"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// settleTime is how long repair may take to give a chunk the files that its location names.
const settleTime = 3 * time.Minute

// ErrDiffer means that a chunk's files are all current, and yet disagree.
var ErrDiffer = errors.New("the bytes differ")

// Cluster is what a comparison needs.
type Cluster struct {
	Client *client.Client
	Master pb.MasterClient
	// Disk returns the directory of the chunkserver with an address; nil if there is none.
	Disk func(address string) (fsys disk.FS, dir string)
	// Rot says that bits were flipped which no scrub has found yet. Blocks that fail their own
	// checksums are then left out.
	Rot bool
	// Blackout says that all replicas of a chunk may have lost power before it was synced. A chunk of
	// which none is left is then left out.
	Blackout bool
}

// Totals counts the chunks that were compared.
type Totals struct{ Replicated, Coded int }

type comparison struct {
	Cluster
	Totals
	done map[uint64]bool // chunks, which files can share
}

// Compare checks every committed chunk of every file, including those in snapshots.
func Compare(ctx context.Context, cluster Cluster) (Totals, error) {
	c := &comparison{Cluster: cluster, done: map[uint64]bool{}}
	err := c.tree(ctx, "/")
	if err == nil {
		err = c.volumes(ctx)
	}
	return c.Totals, err
}

func (c *comparison) volumes(ctx context.Context) error {
	volumes, err := c.Client.Volumes(ctx, "/", false)
	if err != nil {
		return err
	}
	for _, v := range volumes {
		list, err := c.Client.Snapshots(ctx, string(v.Path), false)
		if err != nil {
			return err
		}
		for _, s := range list.Snapshots {
			if err := c.tree(ctx, path.Join(string(v.Path), ".snapshots", s.Name)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *comparison) tree(ctx context.Context, dir string) error {
	entries, err := c.Client.List(ctx, dir)
	for i := 0; err == nil && i < len(entries); i++ {
		switch e, name := entries[i], path.Join(dir, entries[i].Name); e.Type {
		case unix.S_IFDIR:
			err = c.tree(ctx, name)
		case unix.S_IFREG:
			if err = c.file(ctx, e.Inode); err != nil {
				err = fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	return err
}

func (c *comparison) file(ctx context.Context, ino proto.InodeID) error {
	for first := uint64(0); ; {
		chunks, err := c.locate(ctx, ino, first, 1024)
		if err != nil || len(chunks) == 0 {
			return err
		}
		for _, at := range chunks {
			if first = at.Index + 1; !at.Committed || c.done[at.Chunk] {
				continue
			}
			if err := c.chunk(ctx, ino, at); err != nil {
				return fmt.Errorf("chunk %d at index %d: %w", at.Chunk, at.Index, err)
			}
			c.done[at.Chunk] = true
		}
		if len(chunks) < 1024 {
			return nil
		}
	}
}

// locate returns locations without their tokens, which change with every call.
func (c *comparison) locate(ctx context.Context, ino proto.InodeID, first uint64, count uint32) ([]*pb.ChunkLocation, error) {
	for began := time.Now(); ; time.Sleep(time.Second) {
		reply, err := c.Master.GetChunkLocation(ctx, &pb.GetChunkLocationRequest{Caller: &pb.Caller{}, Inode: uint64(ino), First: first, Count: count, OverHoles: true})
		err = proto.FromStatus(err)
		if kind := proto.KindOf(err); (kind == proto.Unavailable || kind == proto.Busy) && time.Since(began) < settleTime {
			continue
		}
		for _, at := range reply.GetChunks() {
			at.ReadToken, at.ChainToken = nil, nil
			for _, shard := range at.Coding.GetShards() {
				shard.ReadToken = nil
			}
		}
		return reply.GetChunks(), err
	}
}

// chunk waits for files that repair is still working on. A difference between current files is final,
// unless the chunk has moved while they were read.
func (c *comparison) chunk(ctx context.Context, ino proto.InodeID, at *pb.ChunkLocation) error {
	for began := time.Now(); ; time.Sleep(time.Second) {
		compare, count := c.replicas, &c.Replicated
		if at.Coding != nil {
			compare, count = c.shards, &c.Coded
		}
		wrong := compare(at)
		if wrong == nil {
			*count++
			return nil
		}
		now, err := c.locate(ctx, ino, at.Index, 1)
		if err != nil || len(now) == 0 || errors.Is(wrong, ErrDiffer) && protobuf.Equal(now[0], at) || time.Since(began) > settleTime {
			return errors.Join(wrong, err)
		}
		at = now[0]
	}
}

// read returns nil for a file that Rot excuses.
func (c *comparison) read(on *pb.Replica, chunk, version uint64) (*chunkFile, error) {
	fsys, dir := c.Disk(on.GetAddress())
	if fsys == nil {
		return nil, fmt.Errorf("the chunkserver {%v} is unknown", on)
	}
	superblock, err := disk.ReadFile(fsys, path.Join(dir, "superblock"), blockSize)
	if err != nil {
		return nil, fmt.Errorf("the superblock on %s: %w", on.Address, err)
	}
	subdir := uint8(chunk)
	if bytes.Contains(superblock, []byte("format 4\n")) {
		subdir = uint8(chunk >> 10)
	}
	name := path.Join(dir, fmt.Sprintf("%02x", subdir), "chunk-"+c.Client.Cluster().ChunkUUID(proto.ChunkID(chunk)).String())
	f, err := readChunkFile(fsys, name, c.Client.ChunkSize())
	switch {
	case c.Rot && errors.Is(err, errRottenFooter):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("the file on %s: %w", on.Address, err)
	case f.version != version || f.unclean:
		return nil, fmt.Errorf("the file on %s has version %d, want %d; unclean: %v", on.Address, f.version, version, f.unclean)
	case len(f.rotten) > 0 && !c.Rot:
		return nil, fmt.Errorf("the blocks at %v on %s fail their checksums", f.rotten, on.Address)
	}
	f.server = on.Address
	return f, nil
}

func (c *comparison) replicas(at *pb.ChunkLocation) error {
	var files []*chunkFile
	var lack error
	for _, on := range at.Chain {
		f, err := c.read(on, at.Chunk, at.Version)
		if lack = errors.Join(lack, err); f != nil {
			files = append(files, f)
		}
	}
	switch {
	case len(files) == 0 && c.Blackout:
		return nil
	case lack != nil:
		return lack
	case len(files) == 0:
		return errors.New("it has no replica")
	}
	clearRot(files)
	for _, f := range files[1:] {
		n := max(len(f.data), len(files[0].data))
		if count, first := differences(files[0].padded(n), f.padded(n)); count > 0 {
			return fmt.Errorf("%w between %s and %s at version %d: %d from offset %d on", ErrDiffer, files[0].server, f.server, at.Version, count, first)
		}
	}
	return nil
}

func (c *comparison) shards(at *pb.ChunkLocation) error {
	layout, err := erasure.LayoutOf(at.Coding)
	if err != nil {
		return err
	}
	var files []*chunkFile
	for i, shard := range at.Coding.Shards {
		f, err := c.read(shard.Replica, shard.Chunk, shard.Version)
		if f == nil {
			return err
		}
		f.data = f.padded(int(layout.ShardLength(i))) // without the trailer
		files = append(files, f)
	}
	clearRot(files) // zeros have zeros as parity
	window := layout.Window(0, layout.ShardLength(0))
	defer window.Release()
	for i, f := range files[:layout.Data] {
		copy(window.Shard(i), f.data)
	}
	if err := window.Encode(); err != nil {
		return err
	}
	for i := layout.Data; i < len(files); i++ {
		if count, first := differences(window.Shard(i), files[i].data); count > 0 {
			return fmt.Errorf("%w between the data's parity and shard %d on %s: %d from offset %d on", ErrDiffer, i, files[i].server, count, first)
		}
	}
	return nil
}

// clearRot zeroes in all files each block that is rotten in one.
func clearRot(files []*chunkFile) {
	for _, damaged := range files {
		for _, off := range damaged.rotten {
			for _, f := range files {
				clear(f.data[min(off, len(f.data)):min(off+blockSize, len(f.data))])
			}
		}
	}
}

// differences takes slices of one length.
func differences(a, b []byte) (count, first int) {
	if bytes.Equal(a, b) {
		return 0, 0
	}
	for i := len(a) - 1; i >= 0; i-- {
		if a[i] != b[i] {
			count, first = count+1, i
		}
	}
	return count, first
}
