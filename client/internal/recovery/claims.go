package recovery

import (
	"maps"
	"slices"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const maxClaimedChunks = 1 << 14 // in one request; the commit finds out about the rest

// verdict is what follows from the master's replies to the claims.
type verdict struct {
	replay, lost []*pb.ChangeBehind
	refused      map[proto.InodeID]error // inodes whose dirty data is discarded
	cause        error                   // why the first operation was lost
}

// touchedBy lists the distinct inodes that an operation changes.
func touchedBy(op *pb.ChangeBehind) (list []proto.InodeID) {
	for _, id := range []uint64{op.Inode, op.Parent, op.NewParent, op.Replaced} {
		if ino := proto.InodeID(id); ino != 0 && !slices.Contains(list, ino) {
			list = append(list, ino)
		}
	}
	return list
}

// buildClaims describes each inode as it must be at the master before ops and the dirty data are
// applied. changes holds the change counters after ops.
func buildClaims(ops []*pb.ChangeBehind, changes map[proto.InodeID]uint64, dirty map[proto.InodeID]*pb.ReclaimRequest) []*pb.ReclaimRequest {
	claims := map[proto.InodeID]*pb.ReclaimRequest{}
	exact := map[proto.InodeID]bool{} // the operations do more than add entries to it
	for _, op := range ops {
		for _, ino := range touchedBy(op) {
			claim := claims[ino]
			if claim == nil {
				claim = &pb.ReclaimRequest{Inode: uint64(ino), Change: changes[ino]}
				claims[ino] = claim
			}
			claim.Chunks = append(claim.Chunks, op.Chunks...)
			makes := op.Kind == pb.ChangeBehind_MAKE
			if claim.Change > 0 && !(makes && claim.Inode == op.Inode) { // a reserved inode keeps its 1
				claim.Change--
			}
			if claim.Inode == op.Parent && (makes || op.Kind == pb.ChangeBehind_LINK) && !exact[ino] {
				claim.Names = append(claim.Names, op.Name)
			} else {
				claim.Names, exact[ino] = nil, true
			}
		}
	}
	for ino, data := range dirty {
		claim := claims[ino]
		if claim == nil {
			claim = &pb.ReclaimRequest{Inode: uint64(ino), Change: max(changes[ino], data.Change), CommitMtime: data.CommitMtime}
			claims[ino] = claim
		}
		claim.Chunks, claim.Locked, claim.Open = append(claim.Chunks, data.Chunks...), data.Locked, true
	}
	for _, claim := range claims {
		slices.Sort(claim.Chunks)
		claim.Chunks = slices.Compact(claim.Chunks)
		claim.Chunks = claim.Chunks[:min(len(claim.Chunks), maxClaimedChunks)]
	}
	return slices.Collect(maps.Values(claims))
}

// judge keeps a prefix of the operations (G2), and after it the commits of files that
// are intact. A file whose creation or commit is lost is added to refused.
func judge(ops []*pb.ChangeBehind, refused map[proto.InodeID]error) verdict {
	v := verdict{refused: refused}
	for _, op := range ops {
		var err error
		if op.Kind != pb.ChangeBehind_COMMIT {
			err = v.cause
		}
		for _, ino := range touchedBy(op) {
			if refused[ino] != nil {
				err = refused[ino]
			}
		}
		if err == nil {
			v.replay = append(v.replay, op)
			continue
		}
		if v.lost = append(v.lost, op); v.cause == nil {
			v.cause = err
		}
		if op.Kind == pb.ChangeBehind_MAKE {
			refused[proto.InodeID(op.Inode)] = err
		}
	}
	return v
}
