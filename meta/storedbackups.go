package meta

import (
	"context"
	"io"

	"github.com/distrifs/distrifs/meta/backup"
	"github.com/distrifs/distrifs/meta/internal/backups"
	"github.com/distrifs/distrifs/meta/internal/security"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// newDistributor returns what keeps the term's backups on the chunkservers.
func (t *term) newDistributor(cfg *Config, keeper *security.Keeper) *backups.Distributor {
	restore := t.store.LastRestore().Epoch.Start()
	return backups.New(backups.Config{
		Cluster: t.store.Config().Cluster, Restore: restore, Applied: t.store.Applied(), Every: cfg.BackupEvery,
		Log: cfg.Logger, Now: cfg.Now, Nodes: t.nodes.Status, Send: t.commands.StoreBackup,
		Serving: func() bool { return t.freshness.IsConfirmed() && t.reconciler.Check(proto.Busy) == nil },
		Open: func(ctx context.Context) backups.Source {
			snapshot, now := t.backupSnapshot(ctx, false), cfg.Now()
			index, config, _ := snapshot.Describe()
			records := snapshot.Records()
			return backups.Source{
				Backup:  &pb.StoredBackup{Restore: restore, Start: config.Epoch.Start(), Index: index, Taken: now.Unix()},
				Write:   func(w io.Writer) error { return backup.Write(w, snapshot, now) },
				Seal:    func(digest []byte) ([]byte, error) { return keeper.SealBackup(records, digest) },
				Release: snapshot.Release,
			}
		},
	})
}
