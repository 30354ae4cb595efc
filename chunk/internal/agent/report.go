package agent

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	maxBuckets  = 1 << 16 // that a master may ask for
	maxReported = 20_000  // replicas in one message, unless one bucket alone holds more
	// reportTimeout is long because a new master takes the reports of all chunkservers in turn. The
	// heartbeat stream detects a silent master.
	reportTimeout = 5 * time.Minute
	// idleReportEach, times the replicas, is the longest wait between reports while no replica
	// changes. A report looks at every replica, so this keeps its share of time constant.
	idleReportEach = time.Millisecond
)

// reports sends a block report at once, and then every interval, or less often while idle.
func (s *session) reports(ctx context.Context) error {
	ticker := time.NewTicker(s.report)
	defer ticker.Stop()
	for {
		s.stirred.Store(false)
		wanted, err := s.sendReport(ctx, &pb.BlockReportRequest{}, s.addDigests)
		agreed := len(wanted) == 0
		// Buckets that heartbeats have overtaken are asked for again.
		for err == nil && len(wanted) > 0 {
			if wanted, err = s.sendBuckets(ctx, wanted); err != nil || len(wanted) == 0 {
				break
			}
			if err := syncx.Sleep(ctx, s.heartbeat); err != nil {
				return err
			}
		}
		if err != nil {
			return err
		}
		idle := time.Duration(s.replicas.Count()) * idleReportEach
		if !agreed {
			idle = 0
		}
		if err := awaitReport(ctx, ticker.C, time.Now().Add(idle), &s.stirred); err != nil {
			return err
		}
	}
}

// awaitReport waits for the first tick at which something has happened, or that is not before due.
func awaitReport(ctx context.Context, ticks <-chan time.Time, due time.Time, stirred *atomic.Bool) error {
	for {
		select {
		case <-ticks:
			if stirred.Load() || !time.Now().Before(due) {
				return nil
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// sendReport draws the sequence, then fills the report, then sends it (L5).
func (s *session) sendReport(ctx context.Context, request *pb.BlockReportRequest, fill func(*pb.BlockReportRequest)) (wanted []uint32, err error) {
	request.Node = uint32(s.identity.Membership().Node)
	request.Incarnation = s.identity.Incarnation()
	request.Sequence = s.sequence.Add(1)
	fill(request)
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	reply, err := s.nodes.BlockReport(ctx, request)
	if err != nil {
		return nil, proto.FromStatus(err)
	}
	return reply.Wanted, nil
}

func (s *session) addDigests(request *pb.BlockReportRequest) {
	request.Digests = s.replicas.Digests(s.buckets)
}

// sendBuckets sends buckets in full, as many per message as fit. It returns those that the master
// wants again.
func (s *session) sendBuckets(ctx context.Context, wanted []uint32) (again []uint32, err error) {
	for len(wanted) > 0 {
		more, err := s.sendReport(ctx, &pb.BlockReportRequest{}, func(request *pb.BlockReportRequest) {
			wanted = s.addBuckets(request, wanted)
		})
		if err != nil {
			return nil, err
		}
		again = append(again, more...)
	}
	return again, nil
}

// addBuckets adds at least one bucket, and returns those that do not fit.
func (s *session) addBuckets(request *pb.BlockReportRequest, wanted []uint32) (rest []uint32) {
	replicas := 0
	for i, number := range wanted {
		states := s.replicas.BucketStates(number, s.buckets)
		if replicas += len(states); i > 0 && replicas > maxReported {
			return wanted[i:]
		}
		request.Buckets = append(request.Buckets, &pb.Bucket{Bucket: number, Replicas: states})
	}
	return nil
}
