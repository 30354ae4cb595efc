package wal

import (
	"fmt"
	"hash/crc32"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/proto"
)

// A member cannot prove that the records which a leader overwrites were never committed: another
// member may have forgotten them. So it first saves them as a discarded tail, from which Replay can
// recover the state that they led to.
//
// The file "discarded-<index, 20 digits>-<CRC-32C of the file, 8 hex digits>.log" is a segment
// without padding. Its first record has the index in the name. It is of kind Empty, and stands for
// the record that the tail followed, whose term it has.
const (
	discardedPrefix = "discarded-"
	maxDiscarded    = 16 // files
	// discardedWindow is for how many further records the checkpoint and log before a tail are kept.
	// A group that has lost records stops serving, and so logs very little.
	discardedWindow = 1 << 16
)

type discardedTail struct {
	name  string
	after uint64
}

func parseDiscarded(name string) (tail discardedTail, ok bool) {
	end := strings.LastIndexByte(name, '-')
	after, ok := parseName(name[:max(end, 0)], discardedPrefix, "")
	return discardedTail{name, after}, ok && strings.HasSuffix(name, ".log")
}

// IsDiscardedTail reports whether a path names a discarded tail.
func IsDiscardedTail(path string) bool {
	_, ok := parseDiscarded(filepath.Base(path))
	return ok
}

func encodeDiscarded(records []consensus.Record) (name string, content []byte) {
	after := records[0].Index
	content = encodeSegmentHeader(after)
	for _, r := range records {
		content = appendRecord(content, stored(r), after-1)
	}
	return fmt.Sprintf("%s%020d-%08x.log", discardedPrefix, after, crc32.Checksum(content, castagnoli)), content
}

// keepDiscarded saves consensus.Write.Discarded. It waits for space, as the records that follow do.
func (g *Group) keepDiscarded(records []consensus.Record) error {
	if !slices.ContainsFunc(records, func(r consensus.Record) bool { return r.Kind == consensus.Command }) {
		return nil
	}
	found, err := listFolder(g.opts.FS, g.opts.Dir)
	if err != nil {
		return err
	}
	for _, old := range found.discarded[:max(0, len(found.discarded)+1-maxDiscarded)] {
		if err := g.opts.FS.Remove(filepath.Join(g.opts.Dir, old.name)); err != nil {
			return err
		}
	}
	name, content := encodeDiscarded(records)
	path := filepath.Join(g.opts.Dir, name)
	g.opts.Logger.Info("setting aside records that the leader does not have", "from", records[1].Index, "count", len(records)-1, "file", path)
	for {
		err := g.watchDisk(func() error { return disk.ReplaceFile(g.log.fsys, path, content, disk.PrivateFile) })
		if !g.noteRoom(roomFor(err)) || !g.pause(roomAgain) {
			return err
		}
	}
}

// baseOfDiscarded returns the checkpoint from which every recent tail can be replayed: 0 for the
// start of the log, and the largest index if there is no such tail.
func (f folder) baseOfDiscarded(now uint64) uint64 {
	for _, tail := range f.discarded {
		if base, ok := f.baseOf(tail.after); ok && now < tail.after+discardedWindow {
			return base
		}
	}
	return math.MaxUint64
}

// baseOf returns the newest checkpoint up to an index, and whether the log continues from there.
func (f folder) baseOf(index uint64) (base uint64, ok bool) {
	for _, checkpoint := range f.checkpoints {
		if checkpoint <= index {
			base = checkpoint
		}
	}
	return base, len(f.segments) > 0 && f.segments[0] <= base+1
}

// replayDiscarded applies the log as far as the tail follows it, and then the tail.
func (r *recovery) replayDiscarded(tail discardedTail) error {
	gone := proto.E(proto.Invalid, "read", r.path(tail.name), "the log that these records followed is no longer in the directory")
	base, ok := r.found.baseOf(tail.after)
	if !ok {
		return gone
	}
	r.found.checkpoints = slices.DeleteFunc(r.found.checkpoints, func(index uint64) bool { return index > base })
	r.until = tail.after
	if err := r.restoreAndReplay(); err != nil {
		return err
	}
	r.until = 0
	f, err := r.opts.FS.OpenFile(r.path(tail.name), os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return err
	}
	s, err := scanSegment(f, size, tail.after, 0, func(record Record) error {
		if record.Index > tail.after {
			return r.apply(record)
		}
		if record.Index != r.applied || record.Term != r.appliedTerm {
			return gone
		}
		return nil
	})
	if err == nil && s.bad != nil {
		err = proto.E(proto.Damaged, "read", r.path(tail.name), s.bad.Error())
	}
	return err
}
