package store

import (
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Unverified returns what to ask the master before serving, or nil if no disk can have gone back to an
// image or the master has answered.
func (s *Store) Unverified() (ask *pb.Unverified) {
	for _, vol := range s.Volumes() {
		if since, is := vol.Unverified(); is && !s.heldBack.Load() && (ask == nil || since < ask.Since) {
			ask = &pb.Unverified{Since: since}
		}
	}
	return ask
}

// HoldBack takes in a page of the master's answer.
func (s *Store) HoldBack(chunks []uint64, last bool) {
	for _, id := range chunks {
		s.replicas.HoldBack(proto.ChunkID(id))
	}
	if last {
		s.heldBack.Store(true)
	}
}

// FinishVerification ends the doubt about the directories once no replica is held back.
func (s *Store) FinishVerification() {
	for _, vol := range s.Volumes() {
		if _, is := vol.Unverified(); is && s.heldBack.Load() && !s.replicas.AnyUnverified() {
			vol.ClearUnverified()
		}
	}
}
