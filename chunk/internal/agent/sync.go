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

// lostPower reports whether the previous process may have left writes that never reached a disk.
func (a *agent) lostPower() bool {
	return slices.ContainsFunc(a.store.Volumes(), func(vol *replica.Volume) bool { return !vol.StoppedCleanly() })
}
