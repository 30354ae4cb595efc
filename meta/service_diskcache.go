package meta

import (
	"context"

	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// guardDiskCaches precedes a Welcome. It lets the session be offered files, and outdates the offers
// of those that it may write to unasked; see coherence.Leases.PrepareOffers.
func (s *sessionService) guardDiskCaches(ctx context.Context, client *session.Session, hello *pb.Hello) error {
	client.SetDiskCache(hello.DiskCache)
	if err := s.leases.PrepareOffers(client); err != nil || hello.Replaces == 0 || client.UsesLeases() {
		return err
	}
	// It has the files of a crashed mount open, whose session may have ended long ago.
	for _, ino := range s.sessions.Writable(client) {
		claim := s.leases.NewClaim(&session.Call{Op: "take over", Subject: wire.InodeName(ino), Session: client})
		switch err := claim.AnnounceIfUnleased(ctx, ino); proto.KindOf(err) {
		case proto.OK, proto.Stale, proto.ReadOnly: // in the last two cases it cannot write
		default:
			return err
		}
	}
	return nil
}

// epochEnds lets a disk cache tell which of its blocks were stored in this history.
func (s *sessionService) epochEnds(client *session.Session) (ends []*pb.LogPosition) {
	if !client.HasDiskCache() {
		return nil
	}
	s.store.Read(func(st *state.State) {
		for _, end := range state.HistoryOf(st).Ends {
			ends = append(ends, &pb.LogPosition{Epoch: uint64(end.Epoch), Index: end.Index})
		}
	})
	return ends
}
