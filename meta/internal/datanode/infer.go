package datanode

import (
	"slices"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto/pb"
)

// inferSlots is about how much of the chunk table one step reads, unless one bucket alone is more.
const inferSlots = 1 << 15

// inferrer runs registry.Infer for all first reports together, so that a failover reads the chunk
// table about once, however many chunkservers there are. It goes round the buckets, and each report
// joins wherever it is and stays for one lap. Service.reporting protects it.
type inferrer struct {
	done     uint64 // buckets so far
	waiting  []*pb.BlockReportRequest
	until    []uint64 // for each, the value of done that ends its lap
	outlines []state.Outline
}

// infer returns when a report has had its lap. Whichever caller's turn it is takes a step for all.
func (s *Service) infer(req *pb.BlockReportRequest) error {
	in, until := &s.inferrer, uint64(0)
	for done := false; !done; {
		err := s.inTurn(func(st *state.State) {
			if until == 0 {
				until = in.done + registry.Buckets
				in.waiting, in.until = append(in.waiting, req), append(in.until, until)
			} else if in.done < until {
				in.step(st, s.cfg.Nodes)
			}
			done = in.done >= until
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (in *inferrer) step(st *state.State, nodes *registry.Registry) {
	slots, first := state.OutlinesOf(st).Slots(), uint32(in.done%registry.Buckets)
	gap, skipped := state.OutlinesOf(st).Gap()
	count := min(max(1, inferSlots*registry.Buckets/(slots-skipped)), registry.Buckets-first)
	in.outlines = in.outlines[:0]
	for from := first; from < slots; from += registry.Buckets {
		if from-gap < skipped { // to the last round that begins in it
			from += (gap + skipped - 1 - from) / registry.Buckets * registry.Buckets
		}
		in.outlines = state.OutlinesOf(st).Append(in.outlines, from, count)
	}
	nodes.Infer(in.waiting, first, count, in.outlines)
	in.done += uint64(count)
	over, _ := slices.BinarySearch(in.until, in.done+1)
	if in.waiting, in.until = in.waiting[over:], in.until[over:]; len(in.waiting) == 0 {
		*in = inferrer{done: in.done}
	}
}

// inTurn is Store.Read for a piece of a block report.
func (s *Service) inTurn(fn func(*state.State)) error {
	select {
	case s.reporting <- struct{}{}:
	case <-s.cfg.Tasks.Done():
		return wire.Stopping("block report")
	}
	defer func() { <-s.reporting }()
	s.cfg.Store.Read(fn)
	return nil
}
