package replica

import (
	"os"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/pipeline/loan"
	"github.com/distrifs/distrifs/proto"
)

// sealOffset is the offset of the UUID and the version in the footer page.
const sealOffset = 16

// ShortCircuit opens the replica's file for a reader on this host. The conditions are those of a
// read at version v; package pipeline/loan says what the reader may do with the file.
func (r *Replica) ShortCircuit(v proto.Version) (loan.File, loan.Geometry, error) {
	var g loan.Geometry
	r, exclusive, err := r.lockForRead("short-circuit read", v)
	if err != nil {
		return nil, g, err
	}
	defer r.unlock(exclusive)
	if r.stale || r.corrupt.Load() || r.broken == r.version {
		return nil, g, r.fail(proto.Unavailable, "short-circuit read", "the chunk file is not in a readable state", nil)
	}
	if r.volume.Is(datadir.Slow) { // nothing would hedge the reads
		return nil, g, r.fail(proto.Unavailable, "short-circuit read", "the disk is slow", nil)
	}
	r.checkServed(v)
	r.used.Store(true)
	file, err := r.openRaw(os.O_RDONLY)
	if err != nil {
		return nil, g, err
	}
	shared, ok := file.(loan.File)
	if !ok {
		return nil, g, errNoDescriptors(file.Close())
	}
	l := r.layout()
	g = loan.Geometry{Capacity: int64(l), TableAt: l.TableAt(), SealAt: l.FooterAt() + sealOffset, Length: r.length}
	if r.compact != 0 {
		g.TableAt, g.SealAt = r.compact.TableAt(), r.compact.FooterAt()+sealOffset
	}
	s := getScratch()
	defer s.release()
	copy(g.Seal[:], r.footer(s, r.flags, r.proof.written)[sealOffset:])
	return shared, g, nil
}

func errNoDescriptors(cause error) error {
	return &proto.Error{Kind: proto.NotSupported, Op: "short-circuit read", Subject: "a chunk file", Detail: "this store has no file descriptors", Err: cause}
}
