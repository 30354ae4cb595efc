package wal

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/meta/internal/event"
)

// movedName is the file that says which member each pair of Options.Renumber has moved. It keeps a
// pair that stays in the settings from moving a later member, and ends with the pair.
const (
	movedName     = "renumbered"
	maxMovedBytes = 1 << 20
)

// LoadRenumbering parses pairs, and restricts those that an earlier start has used.
func LoadRenumbering(fsys disk.FS, dir, pairs string) (consensus.Renumbering, error) {
	r, err := consensus.ParseRenumbering(pairs)
	if err != nil || len(r) == 0 {
		return r, err
	}
	text, err := disk.ReadFile(fsys, filepath.Join(dir, movedName), maxMovedBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	r.Recall(string(text))
	return r, err
}

func saveRenumbering(fsys disk.FS, dir string, r consensus.Renumbering) error {
	name, text := filepath.Join(dir, movedName), r.Record()
	switch old, _ := disk.ReadFile(fsys, name, maxMovedBytes); {
	case string(old) == text:
		return nil
	case text == "":
		return fsys.Remove(name)
	}
	return disk.ReplaceFile(fsys, name, []byte(text), 0o600)
}

// IgnoreRenumbering makes pairs move nobody in a directory that has just joined, and so has got the
// present addresses from the leader.
func IgnoreRenumbering(fsys disk.FS, dir, pairs string) error {
	r, err := consensus.ParseRenumbering(pairs)
	if err != nil {
		return err
	}
	for old, move := range r {
		r[old] = consensus.Move{To: move.To, Member: consensus.Nobody}
	}
	return saveRenumbering(fsys, dir, r)
}

// bindRenumbering ties the pairs to the members that they move. It precedes every use of them.
func (g *Group) bindRenumbering(r consensus.Renumbering) error {
	g.renumbering = &r
	m := g.member.Load()
	if m == nil {
		return nil
	}
	r.Bind(m.members)
	return saveRenumbering(g.opts.FS, g.opts.Dir, r)
}

// Renumbering returns the pairs that this member applies.
func (g *Group) Renumbering() consensus.Renumbering { return *g.renumbering }

// storeRenumbering makes the new addresses durable, so that later starts need not be told of them.
func (g *Group) storeRenumbering() error {
	m := g.member.Load()
	if m == nil {
		return nil
	}
	next := g.renumbering.Apply(m.members)
	for old, move := range *g.renumbering {
		switch {
		case next.HasAddress(move.To):
		case next.HasAddress(old):
			g.opts.Logger.Warn("ignoring a part of --renumber: it is older than the master at that address; "+
				"to move that one too, first start once without the pair", "old", old, "new", move.To)
		default:
			g.opts.Logger.WarnContext(event.Says("master {self} knows neither {old} nor {new}"),
				"ignoring a part of --renumber: no master has either address", "old", old, "new", move.To)
		}
	}
	if slices.Equal(next.Members, m.members.Members) {
		return nil
	}
	g.opts.Logger.Info("the masters have new addresses", "renumbered", g.opts.Renumber)
	return g.updateMember(func(*memberState) {})
}
