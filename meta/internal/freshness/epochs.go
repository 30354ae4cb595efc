package freshness

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// The file "epochs" records where in the log each epoch began. It is a wordfile with three words
// per epoch, oldest first: the epoch, the index of its BeginEpoch record, and a word that is written as
// 0 and ignored. It is separate from the checkpoint because level 1 fixes that format.
//
// Entries may be missing, for example after a rollback. That overestimates where the preceding
// epoch ended, which never causes a current directory to be refused.
const (
	epochsName  = "epochs"
	epochsMagic = "DFSEPOC1"
	epochsWidth = 3
)

type epochStart struct {
	epoch proto.Epoch
	index uint64
}

// epochHistory is in ascending order and does not change during a term.
type epochHistory []epochStart

// end returns an upper bound for the last index of an epoch; newest is the log's last index.
func (h epochHistory) end(epoch proto.Epoch, newest uint64) uint64 {
	for _, start := range h {
		if start.epoch > epoch {
			return start.index - 1
		}
	}
	return newest
}

func (h epochHistory) encode() []byte {
	var words []uint64
	for _, start := range h {
		words = append(words, uint64(start.epoch), start.index, 0)
	}
	return disk.EncodeWords(epochsMagic, words...)
}

func (g *Guard) loadHistory(path string) (history epochHistory) {
	var records [][]uint64
	data, err := disk.ReadFile(g.cfg.FS, path, disk.WordFileSize(epochsMagic, epochsWidth*state.MaxEpochs))
	if err == nil {
		records, err = disk.DecodeWords(epochsMagic, epochsWidth, data)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		g.cfg.Logger.Warn("ignoring the unreadable epoch history", "file", path, "error", err)
	}
	for _, r := range records {
		if g.remembers(r[0]) { // the file is written first, so it may be ahead of the log
			history = append(history, epochStart{proto.Epoch(r[0]), r[1]})
		}
	}
	return history
}

// beginEpoch records a new epoch in the history and then in the log.
func (g *Guard) beginEpoch() error {
	path := filepath.Join(g.cfg.Dir, epochsName)
	history := g.loadHistory(path)
	g.epoch = g.store.Config().Epoch.Next(uuid.New().ID())
	history = append(history, epochStart{g.epoch, g.store.Applied() + 1})
	g.history = history[max(0, len(history)-state.MaxEpochs):]
	err := disk.ReplaceFile(g.cfg.FS, path, g.history.encode(), 0o600)
	if disk.IsFull(err) {
		g.cfg.Logger.Warn("no space to update the epoch history", "file", path, "error", err)
	} else if err != nil {
		return fmt.Errorf("update the epoch history: %w", err)
	}
	if _, err := g.store.Propose(&state.BeginEpoch{Epoch: g.epoch}); err != nil {
		return fmt.Errorf("begin start %d: %w", g.epoch.Start(), err)
	}
	return nil
}

// remembers reports whether the log contains an epoch.
func (g *Guard) remembers(epoch uint64) (known bool) {
	g.store.Read(func(st *state.State) { known = st.Remembers(proto.Epoch(epoch)) })
	return known
}

// lost reports whether the log is known to lack a record of an earlier epoch.
func (g *Guard) lost(epoch, index uint64) (lost bool) {
	p := state.Position{Epoch: proto.Epoch(epoch), Index: index}
	g.store.Read(func(st *state.State) { lost = state.HistoryOf(st).Lost(p) })
	return lost
}

// abandoned reports whether an epoch precedes the latest restore.
func (g *Guard) abandoned(epoch uint64) bool { return Abandoned(epoch, g.restored) }

// Abandoned reports whether a peer's epoch belongs to a history that the restore has replaced.
func Abandoned(epoch uint64, restore proto.Epoch) bool {
	return epoch != 0 && proto.Epoch(epoch) < restore
}
