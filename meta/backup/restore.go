package backup

import (
	"fmt"
	"io"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta/internal/security"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/wal"
	"github.com/distrifs/distrifs/proto"
)

// RestoreOptions are the arguments of Restore.
type RestoreOptions struct {
	FS      disk.FS
	Source  string          // a backup, a copy of a master's directory, or a chunkserver's directory
	Dir     string          // the new master directory; absent or empty
	Cluster proto.ClusterID // that the source must belong to; zero: any
	Now     time.Time
}

// Choice is the source that Restore has restored.
type Choice struct {
	Info
	Path    string  // of the backup or master's directory
	Skipped []error // why others that may be newer were passed over
}

// Restore creates a master's directory from the newest intact one of o.Source and the others. The new
// directory is at proto.OldestLevel or above, and its master waits for the chunkservers' reports.
func Restore(o RestoreOptions, others ...string) (Choice, error) {
	sources := append([]string{o.Source}, others...)
	choice, err := restore(o, sources)
	if err != nil {
		return Choice{}, fmt.Errorf("restore %s: %w", strings.Join(sources, ", "), err)
	}
	return choice, nil
}

func restore(o RestoreOptions, sources []string) (Choice, error) {
	if slices.ContainsFunc(sources, func(source string) bool { return inside(o.Dir, source) }) {
		return Choice{}, refusal(proto.Invalid, "the new directory must be outside the source")
	}
	if err := wal.CheckEmpty(o.FS, o.Dir); err != nil { // before the slow part
		return Choice{}, err
	}
	source, err := readNewest(o, sources)
	if err != nil {
		return Choice{}, err
	}
	st := source.state
	for _, c := range append(security.RestoreCommands(st.Records(), source.proof), restoreCommands(st, o.Now)...) {
		if r := st.Apply(0, c); r.Kind != proto.OK {
			return Choice{}, refusal(proto.Damaged, "its state refuses operation %d: %v", c.Op(), r.Kind)
		}
	}
	snapshot := st.Snapshot()
	defer snapshot.Release()
	return source.Choice, wal.Create(o.FS, o.Dir, source.Index, snapshot)
}

func inside(path, dir string) bool {
	path, _ = filepath.Abs(path) // without a working directory, opening them fails
	dir, _ = filepath.Abs(dir)
	rel, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(rel)
}

// Inspect describes a backup, or the directory of a stopped master. It reads the whole state.
func Inspect(fsys disk.FS, source string) (Info, error) {
	_, info, err := readSource(fsys, source)
	if err == nil && info.Cluster == (proto.ClusterID{}) {
		err = refusal(proto.Invalid, "it holds no master's log or checkpoint")
	}
	if err != nil {
		return Info{}, fmt.Errorf("read %s: %w", source, err)
	}
	return info, nil
}

// GroupSize returns how many masters the group had when the one in dir stopped.
func GroupSize(fsys disk.FS, dir string) (int, error) { return wal.GroupSize(fsys, dir) }

func readSource(fsys disk.FS, source string) (*state.State, Info, error) {
	st, info, err := loadSource(fsys, source)
	if err == nil {
		info.Epoch = st.Config().Epoch
		for _, s := range st.Snapshots() {
			if s.Phase == state.SnapshotReady {
				info.Snapshots++
			}
		}
		info.Secure = security.HasTrust(st.Records())
	}
	return st, info, err
}

func loadSource(fsys disk.FS, source string) (st *state.State, info Info, err error) {
	if stat, err := fsys.Stat(source); err == nil && (stat.IsDir() || wal.IsDiscardedTail(source)) {
		if st, err = store.Load(fsys, source); err != nil {
			return nil, Info{}, err
		}
		return st, Info{Cluster: st.Config().Cluster, Level: st.FeatureLevel(), Index: st.Applied()}, nil
	}
	info, err = inspect(fsys, source, func(r *io.SectionReader) (info Info, err error) {
		st, info, err = load(r)
		return info, err
	})
	return st, info, err
}

// restoreCommands end everything that was in progress and begin the restore.
func restoreCommands(st *state.State, now time.Time) (commands []state.Command) {
	for _, s := range st.Sessions() {
		commands = append(commands, &state.EndSession{Session: s.ID, Now: store.Time(now)})
	}
	var expired state.DropTombstones
	for _, t := range st.Tombstones() {
		expired.Sessions = append(expired.Sessions, t.Session)
	}
	if len(expired.Sessions) > 0 {
		commands = append(commands, &expired)
	}
	st.EachChunk(1, func(c state.Chunk) bool {
		// The master ends or adopts an unfinished encoding or clone.
		if !c.Committed && !c.IsShard() && st.TagOf(c.ID).IsZero() {
			commands = append(commands, &state.DropAssigned{Inode: c.Inode, Chunks: []proto.ChunkID{c.ID}})
		}
		return true
	})
	st.EachOrphan(func(ino proto.InodeID) bool {
		commands = append(commands, &state.Reap{Inodes: []proto.InodeID{ino}})
		return true
	})
	epoch := restoreEpoch(st.Config().Epoch, now)
	return append(commands,
		&state.RaiseFeatureLevel{Level: max(st.FeatureLevel(), proto.OldestLevel)},
		&state.BeginEpoch{Epoch: epoch},
		&state.Restore{Epoch: epoch, Generation: st.LastRestore().Generation, Pending: true},
	)
}

// lostStarts is how many starts may have followed a backup whose epoch is ahead of the clock.
const lostStarts = 1 << 16

// restoreEpoch must exceed every epoch that peers have seen. That includes those of other restores,
// which the backup does not know, so it counts milliseconds since 1970. If the clock is wrong, peers
// show the master to be stale and nothing is harmed.
func restoreEpoch(last proto.Epoch, now time.Time) proto.Epoch {
	start := uint64(max(now.UnixMilli(), 0))
	if start <= max(last.Start(), lostStarts) {
		start = last.Start() + lostStarts
	}
	return last.Skip(start, rand.Uint32())
}
