package replica

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/erasure"
	"github.com/distrifs/distrifs/proto"
)

// VerifyPiece is how many bytes a verification reads at once. A writer of the replica waits that
// long.
const VerifyPiece = 256 << 10

// VerifyNow verifies every block at the pace of ctx. DataCorrupt or IO means damage, which is
// reported to the master.
func (r *Replica) VerifyNow(ctx context.Context) error {
	endStep := func() {}
	defer func() { endStep() }()
	pace := func(bytes int) bool {
		endStep()
		endStep = r.set.Pace(ctx, r.UUID(), bytes, 0)
		return ctx.Err() == nil
	}
	if _, err := r.Verify(make([]byte, VerifyPiece), pace); err != nil {
		return err
	}
	return ctx.Err()
}

// Verify opens the replica's file again by its name, and checks its size, footer, table and every
// block. It calls pace before each read, and stops when that returns false. It skips replicas that
// are known to be bad or that await a resync. found means that the replica is now lost or corrupt.
func (r *Replica) Verify(buffer []byte, pace func(bytes int) bool) (found bool, err error) {
	if !pace(chunkfile.FooterPageSize) {
		return false, nil
	}
	v := verification{Replica: r}
	defer v.close()
	if err = v.begin(); err == nil {
		err = v.open()
	}
	for off := int64(0); err == nil; off += int64(len(buffer)) {
		n := v.next(int64(len(buffer)), off)
		if n == 0 || !pace(int(n)) {
			return false, nil
		}
		err = v.piece(buffer[:n], off)
	}
	return r.knownBad(), err
}

// verification is a replica's file, and the table that was read from it.
type verification struct {
	*Replica
	file   disk.File
	read   chunkfile.ChecksumTable
	writes uint64 // as of read
}

func (v *verification) begin() error {
	v.wlock()
	defer v.wunlock()
	v.activate()
	v.verifiers++
	_, err := v.confirm()
	if proto.KindOf(err) == proto.IO {
		v.damagedBlock(0, err)
	}
	return err
}

func (v *verification) close() {
	if v.file != nil {
		_ = v.file.Close() // nothing was written
	}
	v.wlock()
	defer v.wunlock()
	v.verifiers--
	v.deactivate()
}

// applicable reports whether there is anything to verify. Needs mu.
func (v *verification) applicable() bool {
	replaced := chunkfile.IsCompactView(v.file) && v.compact == 0 // by an expansion, which has verified it
	return v.state == present && !v.knownBad() && !v.unclean && !v.stale && !replaced
}

// open leaves file nil when there is nothing to verify.
func (v *verification) open() error {
	v.mu.RLock()
	defer v.mu.RUnlock()
	if !v.applicable() {
		return nil
	}
	file, err := v.openFile(os.O_RDONLY)
	if proto.KindOf(err) == proto.IO {
		v.damagedBlock(0, err)
	}
	if err != nil {
		return err
	}
	v.file = file
	size, err := file.Size()
	if err != nil {
		return v.unreadable("read size of", 0, err)
	}
	if size != v.layout().FileSize() {
		return v.lose(chunkfile.Damaged("file has %d bytes instead of %d", size, v.layout().FileSize()))
	}
	return v.readAgain()
}

// unreadable reports a replica that the disk fails to deliver.
func (v *verification) unreadable(op string, block int64, err error) error {
	err = v.volume.Failed(op, v.subject(), err)
	switch proto.KindOf(err) {
	case proto.IO:
		v.damagedBlock(block, err)
	case proto.Damaged:
		return v.lose(err)
	}
	return err
}

// readAgain reads footer and table, and compares them with those in memory. Needs mu.
func (v *verification) readAgain() (err error) {
	if v.read, _, err = v.readTable(v.file); err != nil {
		return err
	}
	v.writes = v.Replica.writes
	if v.Replica.file == nil {
		return nil
	}
	for block, entry := range v.read {
		if v.table.Entry(int64(block)) != entry {
			return v.lose(chunkfile.Damaged("the checksum table entry of block %d changed on disk", block))
		}
	}
	return nil
}

// next returns how many bytes there are to verify at off: whole blocks, and at most limit.
func (v *verification) next(limit, off int64) int64 {
	v.mu.RLock()
	defer v.mu.RUnlock()
	if v.file == nil || !v.applicable() {
		return 0
	}
	return max(0, min(limit, chunkfile.BlocksOf(v.length)*chunkfile.BlockSize-off))
}

// piece verifies whole blocks at off. Writes since the call of next can only have made the replica
// longer.
func (v *verification) piece(span []byte, off int64) error {
	v.mu.RLock()
	defer v.mu.RUnlock()
	if !v.applicable() {
		return nil
	}
	if v.writes != v.Replica.writes {
		if err := v.readAgain(); err != nil {
			return err
		}
	}
	began := time.Now()
	if n, err := v.file.ReadAt(span, off); n < len(span) {
		block := (off + int64(n)) / chunkfile.BlockSize
		return v.unreadable("read", block, fmt.Errorf("block %d: %w", block, err))
	}
	v.volume.ReadTook(time.Since(began), len(span))
	for block := off / chunkfile.BlockSize; len(span) > 0; block, span = block+1, span[chunkfile.BlockSize:] {
		if _, ok := v.read.Verify(block, span[:chunkfile.BlockSize]); !ok {
			return v.mismatch(block)
		}
	}
	return nil
}

// ReadShard reads a shard of length bytes plus its trailer, even if the replica is unclean. It
// passes the block checksums of the data to visit, in order.
func (r *Replica) ReadShard(ctx context.Context, length int64, visit func(sums []uint32)) error {
	p := piecePool.Get().(*piece)
	defer piecePool.Put(p)
	read := func(off, n int64) error {
		defer r.set.Pace(ctx, r.UUID(), int(n), 0)()
		r.wlock()
		defer r.wunlock()
		if err := r.exists("verify"); err != nil {
			return err
		}
		if err := r.open(); err != nil {
			return err
		}
		if want := length + erasure.MaxTrailer; r.length != want {
			return r.fail(proto.DataCorrupt, "verify", fmt.Sprintf("it has %d bytes instead of %d", r.length, want), nil)
		}
		return r.get(off, p.data[:n], p.sums[:])
	}
	for off := int64(0); off < length; off += CopyPiece {
		n := min(CopyPiece, length-off)
		if err := errors.Join(ctx.Err(), read(off, n)); err != nil {
			return err
		}
		visit(p.sums[:chunkfile.BlocksOf(n)])
	}
	if err := read(length, erasure.MaxTrailer); err != nil {
		return err
	}
	_, _, err := erasure.ParseTrailer(p.data[:erasure.MaxTrailer])
	return err
}
