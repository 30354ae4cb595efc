package chunk

import (
	"context"
	"log/slog"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/blockhash"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/pipeline/loan"
	"github.com/distrifs/distrifs/proto"
)

// StoreOptions configure a Store.
type StoreOptions struct {
	Dirs   []string // data directories, at least one; created if absent
	FS     disk.FS
	Logger *slog.Logger

	// Boot identifies the machine's current boot. If it is the same as at the last start,
	// unsynced writes may have survived in the page cache, which each file must then prove.
	// Empty: unknown.
	Boot string

	OpenChunks int   // descriptors kept open; 0: 4096
	TableBytes int64 // memory for the checksum tables of open chunks; 0: 256 MiB
	Together   int   // chunks of one directory that are worth a sync of its filesystem; 0: 32
}

// Store keeps replicas in data directories. It implements pipeline.Store. Its methods are safe for
// concurrent use, and requests for different replicas do not wait for each other.
type Store struct{ inner *store.Store }

// Source is a good replica on another chunkserver, at the version that a copy is to have.
type Source interface {
	// Sums returns the length in bytes and the CRC-32C of each block. The last block is padded
	// with zeros.
	Sums(ctx context.Context) (length uint64, sums []uint32, err error)
	// Read fills dst with verified bytes from the block boundary off, and sums with the CRC-32C of
	// each of their blocks. n < len(dst) means that the replica ends there.
	Read(ctx context.Context, off uint64, dst []byte, sums []uint32) (n int, err error)
}

// unhashed is a Source whose blocks must be read to be compared.
type unhashed struct{ Source }

func (unhashed) Hashes(context.Context, uint64, int) ([]blockhash.Hash, error) {
	return nil, proto.NotSupported
}

// pieceReader is Source.Read.
type pieceReader func(ctx context.Context, off uint64, dst []byte, sums []uint32) (n int, err error)

// OpenStore locks the data directories. It refuses them with a one-line error, and changes nothing,
// if they are in use, damaged, of a newer format or do not belong together. After an unclean stop
// it checks the replicas that were being written.
func OpenStore(o StoreOptions) (*Store, error) {
	inner, err := store.Open(store.Options{Dirs: o.Dirs, FS: o.FS, Logger: o.Logger, Boot: o.Boot, OpenChunks: o.OpenChunks, TableBytes: o.TableBytes, Together: o.Together})
	if err != nil {
		return nil, err
	}
	return &Store{inner}, nil
}

// Close makes everything durable, records a clean stop in the directories where that succeeded,
// and unlocks them. No other method may be running or follow.
func (s *Store) Close() error { return s.inner.Close() }

// Read fills dst with verified bytes from off, and sums with the CRC-32C of each part of them that
// lies within one block. n < len(dst) means that the replica ends there. Bytes below its length
// that were never written are zero.
//
// Errors: NoReplica, WrongVersion (which names the replica's version), DataCorrupt (which is
// reported to the master), IO, WrongCluster, Unavailable (not registered yet).
func (s *Store) Read(chunk uuid.UUID, v proto.Version, off uint64, dst []byte, sums []uint32) (n int, err error) {
	return s.inner.Read(chunk, v, off, dst, sums)
}

// Extent finds the first extent of data within n bytes from the block boundary off. start and end
// are block boundaries too, or the end of the range. Blocks of zeros are not data, whether they
// were written or not. The errors are those of Read.
func (s *Store) Extent(chunk uuid.UUID, v proto.Version, off, n uint64) (start, end uint64, err error) {
	return s.inner.Extent(chunk, v, off, n)
}

// Sums returns what Source.Sums does, for n bytes from the block boundary off, and appends the
// checksums to dst. The errors are those of Read.
func (s *Store) Sums(chunk uuid.UUID, v proto.Version, off, n uint64, dst []uint32) (length uint64, sums []uint32, err error) {
	return s.inner.Sums(chunk, v, off, n, dst)
}

// Lend opens a chunk's file for a short-circuit read. The errors are those of Read, and
// NotSupported if the filesystem has no descriptors.
func (s *Store) Lend(chunk uuid.UUID, v proto.Version) (loan.File, loan.Geometry, error) {
	return s.inner.ShortCircuit(chunk, v)
}

// Write puts data at off, and extends the replica if necessary. sums holds the CRC-32C of each part
// of data that lies within one block; the caller has verified them. On success the write is in the
// page cache. After an error the range may hold any mixture of old and new bytes, and nothing
// outside it has changed. With create, an absent replica is created at version v.
//
// Errors: NoReplica, WrongVersion (which names the replica's version), DataCorrupt, NoSpace, IO,
// Range, WrongCluster, Unavailable (not registered yet).
func (s *Store) Write(chunk uuid.UUID, v proto.Version, off uint64, data []byte, sums []uint32, create bool) error {
	return s.inner.Write(chunk, v, off, data, sums, create)
}

// Zero is Write for n bytes of zeros. Whole blocks release their space. If n is 0, nothing changes
// except that create still creates an absent replica.
func (s *Store) Zero(chunk uuid.UUID, v proto.Version, off, n uint64, create bool) error {
	return s.inner.Zero(chunk, v, off, n, create)
}

// Sync makes all earlier writes to the replica durable, and its name too. After a failure the
// replica is lost (L9).
func (s *Store) Sync(chunk uuid.UUID, v proto.Version) error { return s.inner.Sync(chunk, v) }

// SetVersion durably raises the replica's version; once it succeeds, requests for other versions
// are refused. The replica's current version is confirmed again, and a lower one is refused with
// WrongVersion (L3). With create, an absent replica becomes an empty one. An unclean replica is
// refused with Unavailable: it needs Resync or LetStand.
func (s *Store) SetVersion(id proto.ChunkID, v proto.Version, create bool) error {
	return s.inner.SetVersion(id, v, create)
}

// LetStand is SetVersion for a replica that may be unclean. The master has found no better one, so
// the replica becomes authoritative and clean.
func (s *Store) LetStand(id proto.ChunkID, v proto.Version) error {
	return s.inner.MakeAuthoritative(id, v)
}

// TakeOn is SetVersion for a replica that is not yet known to be authoritative: it stays or becomes
// unclean. It keeps its bytes, but serves no request until Resync or LetStand, even after a
// restart.
func (s *Store) TakeOn(id proto.ChunkID, v proto.Version) error { return s.inner.AdoptUnclean(id, v) }

// Delete removes a replica of at most version v, at the command of a master of the given epoch
// (G10). An absent replica counts as removed.
func (s *Store) Delete(id proto.ChunkID, v proto.Version, epoch proto.Epoch) error {
	return s.inner.Delete(id, v, epoch)
}

// Copy durably creates a replica of version v from what read returns, which works as Source.Read.
// It replaces an older, corrupt, lost or unclean replica, counts a good one of version v as the
// copy, and never touches a newer one (L1).
func (s *Store) Copy(ctx context.Context, id proto.ChunkID, v proto.Version, read pieceReader) error {
	return s.inner.Copy(ctx, id, v, replica.ReadFunc(read))
}

// Resync durably makes the replica equal to a good one of version v, and gives it that version. It
// reads the whole source, because equal checksums do not prove equal bytes, and writes only the
// blocks that differ. A corrupt, lost or absent replica is replaced by a copy. A
// good replica of version v is equal already, and a newer one is never touched (L1).
//
// The replica is fenced first, so no write of an older version gets in, even if the rest fails. It
// keeps its own version until it is equal. Meanwhile its bytes are a mixture of its own and the
// source's, which holds everything that both have acknowledged.
func (s *Store) Resync(ctx context.Context, id proto.ChunkID, v proto.Version, from Source) error {
	return s.inner.Resync(ctx, id, v, unhashed{from})
}

// Mend replaces the damaged blocks of a replica of version v with blocks from others that match its
// checksum table. On success the replica is durably sound. DataCorrupt means that no source has one
// of the blocks; those that were found stay. Concurrent writes continue. The others must have every
// acknowledged write, because an older block may match the checksum too.
func (s *Store) Mend(ctx context.Context, id proto.ChunkID, v proto.Version, others []Source) error {
	sources := make([]replica.Source, len(others))
	for i, other := range others {
		sources[i] = unhashed{other}
	}
	return s.inner.Repair(ctx, id, v, sources)
}

// Verify checks every block of a replica now. DataCorrupt or IO means damage, which is reported to
// the master.
func (s *Store) Verify(ctx context.Context, id proto.ChunkID) error { return s.inner.Verify(ctx, id) }
