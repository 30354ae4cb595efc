package mirror

import (
	"context"
	"slices"

	"github.com/distrifs/distrifs/proto/pb"
)

// checkNoLoop refuses a target inside a volume that another mirror copies to this one's source. Each
// round would copy the last copy again, until both clusters are full. target may be only its parent.
func checkNoLoop(ctx context.Context, source, target *side, exists bool) error {
	around, err := target.enclosing(ctx)
	if err != nil {
		return err
	}
	if exists { // its own records are those of a swapped pair, or of a failback
		around = around[1:]
	}
	for _, dir := range around {
		for _, m := range dir.Mirrors {
			if m.Role != pb.Mirror_SOURCE || m.PeerCluster != source.Client.Cluster().String() {
				continue
			}
			switch overlaps, err := source.overlaps(ctx, m.PeerVolume); {
			case err != nil:
				return err
			case overlaps:
				return refuse("the target %s is inside the source of a mirror to %q, so the two would copy each other without end; name a directory outside it", target.Name, m.Peer)
			}
		}
	}
	return nil
}

// enclosing describes this directory and those above it, as far as the client's export reaches.
func (s *side) enclosing(ctx context.Context) ([]*pb.GetMirrorsReply, error) {
	list := []*pb.GetMirrorsReply{s.info}
	for at := *s; at.root != s.Client.Root(); list = append(list, at.info) {
		at.Path += "/.."
		if err := at.load(ctx, false); err != nil {
			return nil, err
		}
	}
	return list, nil
}

// overlaps reports whether a volume contains this directory, or is inside it.
func (s *side) overlaps(ctx context.Context, volume uint32) (bool, error) {
	around, err := s.enclosing(ctx)
	if err != nil {
		return false, err
	}
	inside, err := s.Client.Volumes(ctx, s.Path, false)
	return slices.ContainsFunc(around, func(dir *pb.GetMirrorsReply) bool { return dir.Volume == volume }) ||
		slices.ContainsFunc(inside, func(v *pb.VolumeInfo) bool { return v.Id == volume }), err
}
