package meta

import (
	"context"
	"errors"
	"path"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/internal/metrics"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/meta/wal"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// instruments measure what a master does. They are nil without Config.Metrics.
type instruments struct {
	requests  *metrics.Ops
	writeBack prometheus.Counter
	logSyncs  prometheus.Histogram
}

func newInstruments(r prometheus.Registerer) *instruments {
	if r == nil {
		return nil
	}
	in := &instruments{
		requests: metrics.NewOps(r, "distrifs_master_request", "calls to the master"),
		writeBack: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "distrifs_master_writeback_operations_total", Help: "Metadata operations received by write-back rather than as calls.",
		}),
		logSyncs: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "distrifs_master_log_sync_duration_seconds", Help: "Time to write and sync a batch of the log.", Buckets: metrics.Buckets,
		}),
	}
	r.MustRegister(in.writeBack, in.logSyncs)
	return in
}

// serverOptions precedes options with the interceptor that measures streams.
func (in *instruments) serverOptions(options ...grpc.ServerOption) []grpc.ServerOption {
	if in == nil {
		return options
	}
	return append([]grpc.ServerOption{grpc.ChainStreamInterceptor(in.stream)}, options...)
}

// measured surrounds an interceptor, so that refusals are measured too.
func (in *instruments) measured(next grpc.UnaryServerInterceptor) grpc.UnaryServerInterceptor {
	if in == nil {
		return next
	}
	return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
		began := metrics.Now()
		reply, err := next(ctx, req, info, handle)
		in.requests.Observe(path.Base(info.FullMethod), began, metrics.Failure(proto.FromStatus(err)))
		return reply, err
	}
}

func (in *instruments) stream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	if info.FullMethod == pb.Master_ChangeBehind_FullMethodName {
		stream = countedWriteBack{stream, in.writeBack}
	}
	return handle(srv, stream)
}

type countedWriteBack struct {
	grpc.ServerStream
	operations prometheus.Counter
}

func (s countedWriteBack) RecvMsg(message any) error {
	err := s.ServerStream.RecvMsg(message)
	if batch, ok := message.(*pb.ChangesBehind); ok && err == nil {
		s.operations.Add(float64(len(batch.Changes)))
	}
	return err
}

func (in *instruments) syncObserver() wal.Observer {
	if in == nil {
		return nil
	}
	return in.logSyncs
}

// register makes a master that has started visible to scrapes.
func (m *Master) register() {
	if m.cfg.Metrics != nil {
		m.cfg.Metrics.MustRegister(metrics.Collector(m.collect))
	}
}

// whileLeading calls fn with the current term and reports whether there is one. Unlike inTerm it
// never waits for the other masters.
func (m *Master) whileLeading(fn func(*term)) bool {
	t, err := m.enterTerm()
	if err != nil {
		return false
	}
	defer t.calls.Done()
	if syncx.IsClosed(t.store.Leadership().Done()) {
		return false
	}
	fn(t)
	return true
}

// Ready returns nil for a leader that serves clients and for a follower that has caught up. Its
// errors name no address or path.
func (m *Master) Ready() (err error) {
	if m.tasks.Context().Err() != nil || m.store.Status().Failure != nil {
		return errors.New("stopping")
	}
	if m.whileLeading(func(t *term) {
		if t.freshness.StaleReason() != "" {
			err = errors.New("the master's directory is an old copy")
		} else if t.freshness.UnmountedReason() != "" {
			err = errors.New("the master's disk does not seem to be mounted")
		} else if t.reconciler.Check(proto.Unavailable) != nil {
			err = errors.New("a restore is waiting for chunkservers")
		}
	}) {
		return err
	}
	view := m.node.View()
	switch leader := view.Find(view.Leader); {
	case view.Leader == view.Self || !leader.Reachable:
		return errors.New("the masters have no leader")
	case leader.Report == nil || m.store.Status().AppliedIndex+consensus.CaughtUp < leader.Report.Applied:
		return errors.New("catching up with the leader")
	}
	return nil
}

// collect reports this member, and the whole cluster if it leads.
func (m *Master) collect(s metrics.Scrape) {
	leads := m.whileLeading(func(t *term) { t.collect(s, m.addOwnStatus) })
	s.Flag("distrifs_master_leader", "Whether this master is the leader.", leads)

	if own := m.source.Credentials(); own != nil {
		s.CertificateExpiry(own.Peer.Expires)
	}

	log := m.store.Status()
	s.Gauge("distrifs_master_raft_term", "The Raft term, which grows with each election.", float64(log.Term))
	s.Gauge("distrifs_master_raft_applied_index", "The last log record applied.", float64(log.AppliedIndex))
	s.Gauge("distrifs_master_log_bytes", "Log written since the last checkpoint.", float64(log.LogBytes))
	s.Flag("distrifs_master_log_full", "Whether changes are refused because the log's disk is full.", log.Full != nil)
	s.Flag("distrifs_master_checkpoint_failing", "Whether the last checkpoint failed.", log.CheckpointError != nil)

	view := m.node.View()
	var voters, available, diverged float64
	for _, member := range view.Members {
		if member.Differs {
			diverged++
		}
		if !member.Learner {
			if voters++; member.Reachable && member.Report.GetFault() == "" {
				available++
			}
		}
	}
	s.Gauge("distrifs_master_recent_elections", "Elections in the last 15 minutes, without those that operators asked for.", float64(view.Elections))
	s.Gauge("distrifs_master_election_timeout_seconds", "The silence after which a leader is replaced; repeated pauses lengthen it.", view.ElectionTimeout.Seconds())
	s.Gauge("distrifs_master_raft_voters", "Masters with a vote.", voters)
	s.Gauge("distrifs_master_raft_voters_available", "Voters that this master hears from and whose disks work.", available)
	s.Gauge("distrifs_master_raft_diverged_members", "Masters whose state differs from this one's.", diverged)
	s.Flag("distrifs_master_disk_slow", "Whether syncs of the log have been slow for several seconds.", view.Find(view.Self).Report.GetSlow())
	s.Gauge("distrifs_master_raft_lag_records", "Committed log records that this master lacks.", float64(view.Find(view.Self).Lag))

	if backup := m.schedule.Status(); backup.Dir != "" {
		s.Flag("distrifs_master_backup_failing", "Whether the last scheduled backup failed.", backup.Fault != "")
		s.Gauge("distrifs_master_backup_interval_seconds", "Time between scheduled backups.", float64(backup.IntervalSeconds))
		if backup.File != "" {
			s.Gauge("distrifs_master_backup_age_seconds", "Age of the newest scheduled backup.", float64(backup.AgeSeconds))
		}
	}
}
