package meta

import (
	"context"
	"io"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/meta/backup"
	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/freshness"
	"github.com/distrifs/distrifs/meta/internal/reconcile"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A backup's snapshot keeps every page that changes meanwhile, so both are limited.
const (
	maxBackupStreams = 2
	backupStall      = time.Minute // for a client to accept one message
)

// backupService takes backups and removes quarantined replicas.
type backupService struct {
	snapshot   func(ctx context.Context, requested bool) *state.Snapshot
	freshness  *freshness.Guard
	reconciler *reconcile.Reconciler
	commands   *command.Sender
	stopping   <-chan struct{}
	cfg        *Config
	streams    *semaphore.Weighted
}

func newBackupService(snapshot func(context.Context, bool) *state.Snapshot, guard *freshness.Guard, reconciler *reconcile.Reconciler, commands *command.Sender, stopping <-chan struct{}, cfg *Config) backupService {
	return backupService{snapshot, guard, reconciler, commands, stopping, cfg, semaphore.NewWeighted(maxBackupStreams)}
}

// writerFunc is an io.Writer that takes all bytes or fails.
type writerFunc func([]byte) error

func (f writerFunc) Write(p []byte) (int, error) {
	if err := f(p); err != nil {
		return 0, err
	}
	return len(p), nil
}

// checkServing refuses a master that is stale or still being restored. Its backups would displace
// better ones.
func (s *backupService) checkServing(ctx context.Context) error {
	if err := s.freshness.Await(ctx); err != nil {
		return err
	}
	return s.reconciler.Check(proto.Busy)
}

func (s *backupService) writeBackup(ctx context.Context, w io.Writer, requested bool) error {
	if err := s.checkServing(ctx); err != nil {
		return err
	}
	return writeBackupOf(ctx, s.snapshot(ctx, requested), w, s.cfg.Now)
}

// writeBackupOf releases the snapshot.
func writeBackupOf(ctx context.Context, snapshot *state.Snapshot, w io.Writer, now func() time.Time) error {
	defer snapshot.Release()
	return backup.Write(writerFunc(func(p []byte) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		_, err := w.Write(p)
		return err
	}), snapshot, now())
}

func (s *backupService) Backup(stream grpc.ServerStreamingServer[pb.BackupData]) error {
	if !s.streams.TryAcquire(1) {
		return proto.E(proto.Busy, "", "", "too many backups are in progress; try again later")
	}
	defer s.streams.Release(1)
	return s.writeBackup(stream.Context(), writerFunc(func(p []byte) error {
		// Only the handler's return interrupts a Send, which may therefore outlive p.
		sent, part := make(chan error, 1), &pb.BackupData{Data: append([]byte(nil), p...)}
		go func() { sent <- stream.Send(part) }()
		select {
		case err := <-sent:
			return err
		case <-time.After(backupStall):
			return proto.E(proto.Timeout, "", "", "the client has stopped reading the backup")
		case <-s.stopping:
			return wire.Stopping("")
		}
	}), true)
}

func (s *backupService) PurgeQuarantine(ctx context.Context, node proto.NodeID) error {
	if err := s.checkServing(ctx); err != nil {
		return err
	}
	s.cfg.Logger.WarnContext(event.Says("{node} empties its quarantine"),
		"deleting quarantined replicas at an operator's request", "node", node)
	return s.commands.DeleteQuarantined(ctx, node)
}
