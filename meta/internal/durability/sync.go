package durability

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// stragglerWait is how long a sync waits for the other members, once one has each chunk on its
// disk. A writer gives a silent member as long.
const stragglerWait = 2 * time.Second

var retries = backoff.Policy{Min: 10 * time.Millisecond, Max: 500 * time.Millisecond}

// Written is a chunk at the version at which it had unsynced writes.
type Written struct {
	Chunk   proto.ChunkID
	Version proto.Version
}

// File is a file that is about to get a name, with the chunks of its commits that are not applied yet.
type File struct {
	Inode   proto.InodeID
	Written []Written
}

// SyncFile makes a file's committed data durable, and submits the record that says so. That record
// precedes the caller's next proposal and shares its log sync. Errors are those of Sync.
func (s *Service) SyncFile(ctx context.Context, ino proto.InodeID) error {
	var file File
	var covered state.SyncedFile
	if s.cfg.Store.Read(func(st *state.State) { file, covered = logged(st, ino) }); len(file.Written) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, chain.RequestTimeout)
	defer cancel()
	if _, err := s.Sync(ctx, []File{{Inode: ino}}); err != nil {
		return err
	}
	return s.cfg.Store.Submit(&state.MarkSynced{Files: []state.SyncedFile{covered}}, func(state.Result, error) {})
}

// Sync makes the data of files durable, with one command for each chunkserver. It logs nothing. The
// first done files have succeeded, and err is about the next: IO if its data is lost, and
// Unavailable if ctx has ended. If some are done and the next must wait, err is nil. There is no
// time limit, because a failure undoes a rename that its caller has seen succeed.
func (s *Service) Sync(ctx context.Context, files []File) (done int, err error) {
	files = slices.Clone(files)
	s.cfg.Store.Read(func(st *state.State) {
		for i, f := range files {
			known, _ := logged(st, f.Inode)
			files[i].Written = append(known.Written, f.Written...)
		}
	})
	for delays := retries.Start(); ; {
		errs := s.syncOnce(ctx, files)
		switch done = slices.IndexFunc(errs, func(err error) bool { return err != nil }); {
		case done < 0:
			return len(files), nil
		case proto.KindOf(errs[done]) == proto.IO:
			return done, errs[done]
		case done > 0:
			return done, nil
		}
		for _, w := range files[0].Written {
			s.catchUp(ctx, w.Chunk) // repair leaves uncommitted chunks alone
		}
		if delays.Wait(ctx) != nil {
			return 0, errs[0]
		}
	}
}

func failure(kind proto.Kind, ino proto.InodeID, detail string) error {
	return proto.E(kind, "sync", wire.InodeName(ino), detail)
}

// syncOnce makes one attempt, and returns the outcome for each file.
func (s *Service) syncOnce(ctx context.Context, files []File) []error {
	chunks := map[proto.ChunkID]state.Chunk{}
	s.cfg.Store.Read(func(st *state.State) {
		for _, f := range files {
			for _, w := range f.Written {
				if c, live := st.Chunk(w.Chunk); live {
					chunks[c.ID] = c
				}
			}
		}
	})
	durable, errs := s.syncChunks(ctx, chunks), make([]error, len(files))
	for i, f := range files {
		for _, w := range f.Written {
			switch c, live := chunks[w.Chunk]; {
			case !live || proto.KindOf(errs[i]) == proto.IO:
			case c.Version.Age() > w.Version.Age(), !durable[c.ID] && s.missing(c):
				errs[i] = failure(proto.IO, f.Inode, "its unsynced data was lost on all its chunkservers")
			case !durable[c.ID]:
				errs[i] = failure(proto.Unavailable, f.Inode, "no chunkserver with its unsynced data answers; try again")
			}
		}
	}
	return errs
}

// syncChunks returns the chunks that a good replica has made durable.
func (s *Service) syncChunks(ctx context.Context, chunks map[proto.ChunkID]state.Chunk) map[proto.ChunkID]bool {
	durable, byNode := map[proto.ChunkID]bool{}, map[proto.NodeID][]state.Chunk{}
	for _, id := range slices.Sorted(maps.Keys(chunks)) {
		c := chunks[id]
		if c.Coded() { // shards are synced before they replace the replicas
			durable[id] = true
		}
		for _, node := range c.Chain {
			byNode[node] = append(byNode[node], c)
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var mu sync.Mutex
	var stragglers *time.Timer
	nodes := slices.DeleteFunc(slices.Sorted(maps.Keys(byNode)), func(node proto.NodeID) bool { return !s.cfg.Nodes.Connected(node) })
	syncx.Each(nodes, max(1, len(nodes)), func(_ int, node proto.NodeID) {
		for batch := range slices.Chunk(byNode[node], maxBatch) {
			synced := s.cfg.Commands.SyncReplicas(ctx, node, batch)
			mu.Lock()
			for _, id := range synced {
				if _, asked := chunks[id]; asked {
					durable[id] = true
				}
			}
			if len(durable) == len(chunks) && stragglers == nil {
				stragglers = time.AfterFunc(stragglerWait, cancel)
			}
			mu.Unlock()
		}
	})
	if stragglers != nil {
		stragglers.Stop()
	}
	return durable
}

// catchUp has a chunk's members queried and resynced, if none is known to be good.
func (s *Service) catchUp(ctx context.Context, id proto.ChunkID) {
	needed := func() (state.Chunk, bool) {
		c, live := s.cfg.Store.Chunk(id)
		return c, live && !c.Coded() && !s.hasGoodReplica(&c)
	}
	if _, ok := needed(); !ok {
		return
	}
	unlock, err := s.cfg.Locks.Lock(ctx, id)
	if err != nil {
		return
	}
	defer unlock()
	if c, ok := needed(); ok {
		_ = s.cfg.Chains.CatchUp(ctx, c) // the caller looks at the result
	}
}

func (s *Service) hasGoodReplica(c *state.Chunk) bool {
	return s.cfg.Nodes.Intact(c) || slices.ContainsFunc(s.cfg.Nodes.Members(*c), func(m registry.Member) bool { return m.Good(c.Version) })
}

// missing reports whether every holder says that it has nothing usable of a chunk.
func (s *Service) missing(c state.Chunk) bool {
	h := s.cfg.Chains.Health(c)
	return !c.Coded() && s.cfg.Chains.IsLost(h) &&
		!slices.ContainsFunc(h.Members, func(m registry.Member) bool { return !(m.Connected && m.Known) && !m.Decommissioned })
}
