package datanode

import (
	"slices"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// An image of a disk that is younger than the last logged incarnation looks like a power loss. So
// after one, a chunkserver holds back its replicas of the files that may have been written since the
// disk's last log position, until package chain has compared them with the others.

const (
	maxHeldBack = 1 << 16 // chunks in a reply
	// The work, in inodes and chunks, for one hold of the store's lock and for one reply.
	listingPiece, listingPage = 1 << 12, 1 << 21
)

// listUnverified returns a page of the chunks to hold back, and where the next one starts, or nil.
func (s *Service) listUnverified(node proto.NodeID, from *pb.Unverified) (chunks []uint64, more *pb.Unverified) {
	if from == nil || node == 0 || s.cfg.Store.FeatureLevel() < state.WrittenLevel {
		return nil, nil
	}
	files, end := s.cfg.Writable(), uint32(0) // first, because a file leaves this set for the log's
	s.cfg.Store.Read(func(st *state.State) {
		files, end = footprint.Merge(slices.Concat(files, state.WritesOf(st).Since(from.Since))), state.WritesOf(st).InodeSlots()
	})
	file, work := from.File, 0
	piece := func(st *state.State) {
		for until := work + listingPiece; len(files) > 0 && work < until; work++ {
			if file = max(file, files[0].First); file > min(files[0].Last, end-1) {
				files = files[1:]
				continue
			}
			ids, visited := state.WritesOf(st).ChunksOn(node, file)
			for _, id := range ids {
				switch {
				case file == from.File && uint64(id) <= from.After:
				case len(chunks) == s.pageSize:
					more = &pb.Unverified{Since: from.Since, File: file, After: uint64(id) - 1}
					return
				default:
					chunks = append(chunks, uint64(id))
				}
			}
			file, work = file+1, work+visited
		}
	}
	for len(files) > 0 && more == nil {
		if work >= listingPage {
			return chunks, &pb.Unverified{Since: from.Since, File: file}
		}
		s.cfg.Store.Read(piece)
	}
	return chunks, more
}
