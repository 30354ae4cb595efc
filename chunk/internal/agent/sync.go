package agent

import (
	"slices"

	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// syncReplicas changes no replica, so it is safe under any epoch.
func (s *session) syncReplicas(cmd *pb.SyncReplicas) (synced []uint64, err error) {
	if len(cmd.Chunks) != len(cmd.Versions) {
		return nil, proto.E(proto.Malformed, "sync replicas", "", "the numbers of chunks and versions differ")
	}
	versions := make(map[proto.ChunkID]proto.Version, len(cmd.Chunks))
	for i, id := range cmd.Chunks {
		versions[proto.ChunkID(id)] = proto.Version(cmd.Versions[i])
	}
	return s.replicas.SyncListed(versions), nil
}

// isFilled answers CheckFilled. Data with zeros of its own may fail the test, but a gap never passes.
// An error means that the replica cannot tell.
func (s *session) isFilled(cmd *pb.CheckFilled) (bool, error) {
	const sector, piece = 512, 256 << 10
	r := s.replicas.Find(proto.ChunkID(cmd.Chunk))
	if r == nil {
		return false, proto.E(proto.Unavailable, "check", proto.ChunkID(cmd.Chunk).String(), "this chunkserver has no replica")
	}
	buffer, sums := make([]byte, piece), make([]uint32, piece/proto.BlockSize)
	for off := cmd.Start - cmd.Start%proto.BlockSize; off < cmd.End; off += piece {
		data := buffer[:min(piece, cmd.End-off)]
		n, err := r.Read(proto.Version(cmd.Version), off, data, sums)
		if err != nil && proto.KindOf(err) != proto.DataCorrupt { // a torn block is a gap
			return false, err
		}
		if err != nil || n < len(data) || data[n-1] == 0 {
			return false, nil
		}
		for last := sector - 1; last < n; last += sector {
			if data[last] == 0 && off+uint64(last) >= cmd.Start {
				return false, nil
			}
		}
	}
	return true, nil
}

// lostPower reports whether the previous process may have left writes that never reached a disk.
func (a *agent) lostPower() bool {
	return slices.ContainsFunc(a.store.Volumes(), func(vol *replica.Volume) bool { return !vol.StoppedCleanly() })
}
