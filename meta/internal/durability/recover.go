package durability

import (
	"context"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// resolveWait bounds how long a request waits for Resolve, which may be recalling the caller's lease.
	resolveWait = 2 * time.Second
	// answerWait is how long replicas are asked again, because they refuse commands while their version
	// changes. Then the file is shortened, which is always safe.
	answerWait = 5 * time.Second

	maxNamed     = 16 // files in the event; the log has all
	reportRounds = 20 // that the event waits for files that are still in doubt
)

// InDoubt reports whether a power cut may have taken unsynced data of a file, or has.
func (s *Service) InDoubt(st *state.State, ino proto.InodeID) bool {
	if w, _ := state.UnsyncedOf(st).Rewrite(ino); w.Writer != 0 && !s.cfg.Sessions.IsWelcomed(w.Writer) {
		return true
	}
	f, _ := state.UnsyncedOf(st).File(ino)
	return slices.ContainsFunc(f.Chunks, func(u state.UnsyncedChunk) bool {
		c, live := st.Chunk(u.Chunk)
		return live && (c.Version.Age() > u.Version.Age() || !c.Coded() && !s.hasGoodReplica(&c))
	})
}

// Resolve tries to end the doubt about a file. The work continues if it takes long. The caller must
// not have a claim on the file.
func (s *Service) Resolve(ctx context.Context, ino proto.InodeID) {
	done := make(chan struct{})
	running, joined := s.resolving.LoadOrStore(ino, done)
	if !joined {
		s.cfg.Tasks.Go(func(term context.Context) {
			defer close(done)
			defer s.resolving.Delete(ino)
			_ = s.resolve(term, ino) // the file stays in doubt, and the next round tries again
		})
	}
	ctx, cancel := context.WithTimeout(ctx, resolveWait)
	defer cancel()
	select {
	case <-running.(chan struct{}):
	case <-ctx.Done():
	}
}

// ResolveAll precedes a snapshot, which would keep zeros in place of lost data for good. It fails with
// Busy while a file is known to have lost data and has not been shortened yet.
func (s *Service) ResolveAll(ctx context.Context) error {
	_, _, doubtful := s.survey(nil)
	syncx.Each(doubtful, parallel, func(_ int, ino proto.InodeID) { s.Resolve(ctx, ino) })
	for _, ino := range doubtful {
		if v := s.judge(ino); v.aged || len(v.missing) > 0 {
			return wire.BusyWith(ino, "%s is still being recovered after a power cut")
		}
	}
	return nil
}

func (s *Service) resolve(ctx context.Context, ino proto.InodeID) error {
	ctx, cancel := context.WithTimeout(ctx, chain.RequestTimeout)
	defer cancel()
	for _, u := range s.unsynced(ino).Chunks {
		s.catchUp(ctx, u.Chunk)
	}
	if w, ok := s.rewrite(ino); ok {
		return s.resolveRewrite(ctx, ino, w)
	}
	var survived *state.SyncedFile
	switch v := s.judge(ino); {
	case len(v.missing) > 0:
	case v.aged:
		survived = s.syncIfWhole(ctx, ino)
	case v.lostOtherwise: // health reports it, and no rename or request should wait for it
		return s.MarkSynced([]state.SyncedFile{state.WhollySynced(ino)})
	default:
		return nil
	}
	release, err := s.revoke(ctx, ino)
	if err != nil {
		return err
	}
	defer release()
	if survived != nil { // only now: the holder's renames must fail, because overwrites may be lost
		return s.MarkSynced([]state.SyncedFile{*survived})
	}
	result, err := s.cfg.Store.Propose(&state.DiscardUnsynced{Inode: ino, Missing: s.judge(ino).missing, Now: store.Time(s.cfg.Now())})
	if result.Inode == 0 {
		return err
	}
	event.Routine(s.cfg.Log, "discarded data that was never synced", "inode", uint64(ino))
	s.noteLoss(ino)
	return err
}

func (s *Service) revoke(ctx context.Context, ino proto.InodeID) (release func(), err error) {
	release, err = s.cfg.Revoke(ctx, "discard the unsynced data of", ino)
	if proto.KindOf(err) == proto.Stale { // nobody has a lease on a file in the trash
		return func() {}, nil
	}
	return release, err
}

func (s *Service) noteLoss(ino proto.InodeID) {
	if s.cfg.Store.Attr(ino).Nlink > 0 { // the event leaves out files that were removed
		s.losses.add(ino)
	}
}

// syncIfWhole syncs a file whose chunks have aged, if all that was appended to it has reached the
// disks after all. It returns what it has synced, or nil.
func (s *Service) syncIfWhole(ctx context.Context, ino proto.InodeID) *state.SyncedFile {
	var f state.UnsyncedFile
	var covered state.SyncedFile
	s.cfg.Store.Read(func(st *state.State) {
		f, _ = state.UnsyncedOf(st).File(ino)
		_, covered = logged(st, ino)
	})
	if covered.Size == 0 { // it is in the trash, which hides its size
		return nil
	}
	checked := map[proto.ChunkID]proto.Version{}
	for delays, deadline := retries.Start(), s.cfg.Now().Add(answerWait); ; {
		chunks, answered := map[proto.ChunkID]state.Chunk{}, true
		for _, u := range f.Chunks {
			c, live := s.cfg.Store.Chunk(u.Chunk)
			if !live {
				continue
			}
			if chunks[c.ID] = c; checked[c.ID] == c.Version {
				continue
			}
			switch filled, known := s.isFilled(ctx, u, c, f.SyncedSize, covered.Size); {
			case !known:
				answered = false // a gap in a later chunk may still decide
			case !filled:
				return nil
			default:
				checked[c.ID] = c.Version
			}
		}
		if answered && len(s.syncChunks(ctx, chunks)) == len(chunks) {
			return &covered
		}
		if s.cfg.Now().After(deadline) || delays.Wait(ctx) != nil {
			return nil
		}
	}
}

// isFilled reports whether a chunk has its part of the file between two offsets, if a replica can tell.
func (s *Service) isFilled(ctx context.Context, u state.UnsyncedChunk, c state.Chunk, start, end uint64) (filled, known bool) {
	base := u.Index * s.chunkSize
	if start, end = max(start, base), min(end, base+s.chunkSize); start >= end || c.Version.Age() <= u.Version.Age() {
		return !s.missing(c), true
	}
	for _, node := range s.cfg.Chains.Health(c).Sources() {
		if filled, err := s.cfg.Commands.IsFilled(ctx, node, c, start-base, end-base); err == nil {
			return filled, true
		}
	}
	return false, s.missing(c)
}

func (s *Service) unsynced(ino proto.InodeID) (f state.UnsyncedFile) {
	s.cfg.Store.Read(func(st *state.State) { f, _ = state.UnsyncedOf(st).File(ino) })
	return f
}

// verdict is what has become of a file's unsynced chunks.
type verdict struct {
	aged          bool            // one has lost unsynced writes on all its members
	missing       []proto.ChunkID // never synced, and taken by a power cut
	lostOtherwise bool            // one is missing without that excuse
}

func (v verdict) anyLoss() bool { return v.aged || len(v.missing) > 0 || v.lostOtherwise }

// cutExplains reports whether a power cut is why a member lacks a replica. That is unknown while one of
// its disks is out of service, because the replica may be whole there.
func cutExplains(m registry.Member, disks []*pb.DiskStatus) bool {
	return m.LostPower && m.Connected && !slices.ContainsFunc(disks, (*pb.DiskStatus).GetFailed)
}

func (s *Service) judge(ino proto.InodeID) (v verdict) {
	keptPower := func(m registry.Member) bool { return !cutExplains(m, s.cfg.Nodes.Disks(m.Node)) }
	for _, u := range s.unsynced(ino).Chunks {
		switch c, live := s.cfg.Store.Chunk(u.Chunk); {
		case !live:
		case !s.missing(c):
			v.aged = v.aged || c.Version.Age() > u.Version.Age()
		case u.NeverSynced && !slices.ContainsFunc(s.cfg.Nodes.Members(c), keptPower):
			v.missing = append(v.missing, c.ID)
		default:
			v.lostOtherwise = true
		}
	}
	return v
}

// losses gathers the files that one power cut has shortened, for one event.
type losses struct {
	mu     sync.Mutex
	count  int
	names  []string // of the first
	rounds int      // since the first
}

func (l *losses) add(ino proto.InodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.count++; len(l.names) < maxNamed {
		l.names = append(l.names, wire.InodeName(ino))
	}
}

// report logs the event, unless more files may soon follow.
func (l *losses) report(log *slog.Logger, more bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.count == 0 {
		return
	}
	if l.rounds++; more && l.rounds < reportRounds {
		return
	}
	if rest := l.count - len(l.names); rest > 0 {
		l.names = append(l.names, "and "+strconv.Itoa(rest)+" more in the master's log")
	}
	log.WarnContext(event.Says("these files have lost the data that was never synced: {files}"),
		"a power cut has shortened files", "count", l.count, "files", strings.Join(l.names, ", "))
	l.count, l.names, l.rounds = 0, nil, 0
}
