package openfile

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// After a power cut, the master discards what it takes for unsynced. So no sync is acknowledged
// before the master knows of it, if the master may have such data of the file. The commit that
// follows a sync usually says so. Otherwise that takes a request.

const reportBatch = 4096 // files in one request

// syncReports holds the syncs that the master must still learn of. Its mutex is a leaf.
type syncReports struct {
	mu      sync.Mutex
	pending map[proto.InodeID]commit.Synced
}

func (r *syncReports) get(id proto.InodeID) (synced commit.Synced, pending bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	synced, pending = r.pending[id]
	return synced, pending
}

func (r *syncReports) add(id proto.InodeID, synced commit.Synced) (merged commit.Synced) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.pending == nil {
		r.pending = map[proto.InodeID]commit.Synced{}
	}
	old := r.pending[id]
	r.pending[id] = commit.Synced{Size: max(old.Size, synced.Size), Change: max(old.Change, synced.Change)}
	return r.pending[id]
}

// remove forgets a report that was made, unless the file was synced again since.
func (r *syncReports) remove(id proto.InodeID, synced commit.Synced) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.pending[id] == synced {
		delete(r.pending, id)
	}
}

// cover runs a sync of the file, and returns what it has covered, or nil if it has failed. The report
// is pending afterwards if the master needs one. The committing token is held.
func (i *Inode) cover(ctx context.Context, sync func(context.Context) error) (*commit.Synced, error) {
	i.mu.Lock()
	synced, failures := commit.Synced{Size: max(i.attr.Size, uint64(i.ackedEnd)), Change: i.attr.Change}, i.failures
	i.mu.Unlock()
	err := sync(ctx)
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.recalled = i.recalled && err != nil; err != nil || i.failures != failures {
		return nil, err
	}
	if _, pending := i.table.reports.get(i.id); pending || i.exposed {
		synced = i.table.reports.add(i.id, synced)
	}
	i.exposed, i.growth.syncedSize = false, synced.Size
	for _, st := range i.streams { // the loss was reported earlier, and what follows it is synced now
		st.lostAt = 0
	}
	return &synced, nil
}

// reportSyncs makes the pending reports of these files.
func (t *Table) reportSyncs(ctx context.Context, ids ...proto.InodeID) error {
	for batch := range slices.Chunk(ids, reportBatch) {
		var files []*pb.SyncedFile
		for _, id := range batch {
			if synced, pending := t.reports.get(id); pending {
				files = append(files, &pb.SyncedFile{Inode: uint64(id), Size: synced.Size, Change: synced.Change})
			}
		}
		if len(files) == 0 {
			continue
		}
		if _, err := t.cfg.Session.ReportSyncs(ctx, &pb.ReportSyncsRequest{Files: files}); err != nil {
			return err
		}
		for _, f := range files {
			t.reports.remove(proto.InodeID(f.Inode), commit.Synced{Size: f.Size, Change: f.Change})
		}
	}
	return nil
}

// reportAllSyncs makes all pending reports, if there are more than limit.
func (t *Table) reportAllSyncs(ctx context.Context, limit int) error {
	var ids []proto.InodeID
	if t.reports.mu.Lock(); len(t.reports.pending) > limit {
		ids = slices.Sorted(maps.Keys(t.reports.pending))
	}
	t.reports.mu.Unlock()
	ctx, cancel := t.limitWhileClosing(ctx)
	defer cancel()
	return t.reportSyncs(ctx, ids...)
}

// checkFreed fails if a chunk that left its file before it was synced was taken by a power cut. It
// is no error if another client has removed it.
func (t *Table) checkFreed(ctx context.Context, ino proto.InodeID, chunk proto.ChunkID) error {
	reply, err := t.cfg.Session.ReportSyncs(ctx, &pb.ReportSyncsRequest{Freed: uint64(chunk)})
	if reply.GetDiscarded() {
		return wire.InodeName(ino).E(proto.IO, "sync", powerLoss)
	}
	return err
}
