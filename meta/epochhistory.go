package meta

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/wordfile"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
)

// The file "epochs" records where in the log each epoch began. It is a wordfile with three words
// per epoch, oldest first: the epoch, the index of its BeginEpoch record, and 1 if it accepted a
// stale directory, else 0. It is separate from the checkpoint because level 1 fixes that format.
//
// Entries may be missing, for example after a rollback. That overestimates where the preceding
// epoch ended, which never causes a current directory to be refused.
const (
	epochsName  = "epochs"
	epochsMagic = "DFSEPOC1"
	epochsWidth = 3
)

type epochStart struct {
	epoch         proto.Epoch
	index         uint64
	acceptedStale bool
}

// epochHistory is in ascending order and does not change after Open.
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

// lastAccepted returns the last epoch that accepted a stale directory, or 0.
func (h epochHistory) lastAccepted() proto.Epoch {
	for _, start := range slices.Backward(h) {
		if start.acceptedStale {
			return start.epoch
		}
	}
	return 0
}

func (h epochHistory) encode() []byte {
	var words []uint64
	for _, start := range h {
		var accepted uint64
		if start.acceptedStale {
			accepted = 1
		}
		words = append(words, uint64(start.epoch), start.index, accepted)
	}
	return wordfile.Encode(epochsMagic, words...)
}

func (m *Master) loadEpochHistory(path string) (history epochHistory) {
	var records [][]uint64
	data, err := disk.ReadFile(m.cfg.FS, path, wordfile.Size(epochsMagic, epochsWidth*state.MaxEpochs))
	if err == nil {
		records, err = wordfile.Decode(epochsMagic, epochsWidth, data)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.log.Warn("ignoring the unreadable epoch history", "file", path, "error", err)
	}
	for _, r := range records {
		if m.remembers(r[0]) { // the file is written first, so it may be ahead of the log
			history = append(history, epochStart{proto.Epoch(r[0]), r[1], r[2] != 0})
		}
	}
	return history
}

// beginEpoch records a new epoch in the history and then in the log.
func (m *Master) beginEpoch() error {
	path := filepath.Join(m.cfg.Dir, epochsName)
	history := m.loadEpochHistory(path)
	accept, err := m.acceptsStaleDir(history)
	if err != nil {
		return err
	}
	next := m.machine.config().Epoch.Next(uuid.New().ID())
	if accept {
		next += lostEpochs
	}
	history = append(history, epochStart{next, m.logIndex() + 1, accept})
	m.history = history[max(0, len(history)-state.MaxEpochs):]
	err = disk.ReplaceFile(m.cfg.FS, path, m.history.encode(), 0o600)
	if disk.IsFull(err) && !accept {
		m.log.Warn("no space to update the epoch history", "file", path, "error", err)
	} else if err != nil {
		return fmt.Errorf("update the epoch history: %w", err)
	}
	if _, err := m.propose(&state.BeginEpoch{Epoch: next}); err != nil {
		return fmt.Errorf("begin start %d: %w", next.Start(), err)
	}
	return nil
}

// remembers reports whether the log contains an epoch.
func (m *Master) remembers(epoch uint64) (known bool) {
	m.machine.read(func(st *state.State) { known = st.Remembers(proto.Epoch(epoch)) })
	return known
}

// logIndex returns the index of the last applied record, which is durable.
func (m *Master) logIndex() (index uint64) {
	m.machine.read(func(st *state.State) { index = st.Applied() })
	return index
}
