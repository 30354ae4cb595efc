package state

// editor changes one inode: its record, attributes, chunks and entries. Nothing else writes to them,
// and only open makes an editor, so no command can forget the snapshots or the usage counters. An
// editor is valid until the command ends.
type editor struct {
	t    *tables
	slot uint32
}

// open opens an inode for change. It first preserves the inode for the snapshots that see it. The
// editor then meters the inode before each write that may change its charge.
//
// Preserving allocates slots, so a command opens inodes only after its last check, and the order in
// which it opens them is part of its meaning in the log.
func (t *tables) open(slot uint32) editor {
	e := t.openUnseen(slot)
	e.preserve()
	return e
}

// openUnseen is open for changes that no snapshot shows: of access times, change counters, policies,
// volume ids and uncommitted chunks, and of whether a chunk is shared.
func (t *tables) openUnseen(slot uint32) editor { return editor{t, slot} }

// meter precedes any change to what chargeOf reads.
func (e editor) meter() { e.t.usage.meter(e.slot) }

// record meters the inode and returns its record. Write to it before editing another inode.
func (e editor) record() *inode {
	e.meter()
	e.t.noteUse(e.slot)
	return e.t.inodes.mut(e.slot)
}

// directory returns the directory part of a directory's inode.
func (e editor) directory() *directory { return e.t.dirs.mut(e.t.inodes.get(e.slot).content) }

func (e editor) isDir() bool { return e.t.inodes.get(e.slot).isDir() }

// arena has the entries, attributes or target of the inode.
func (e editor) arena() *arena { return e.t.arenaOf(e.slot) }
