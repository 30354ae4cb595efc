package undelete

import (
	"path"
	"slices"
	"strings"
	"time"
)

// settled is longer than a program takes from its last write to removing its journal, and longer
// than rm takes from one name to the next. It only decides about files whose tree comes back too.
const settled = int64(time.Second)

const rollbackSuffix = "-journal"

// JournalSuffixes turn the name of a database into those of the files that belong to it.
var JournalSuffixes = []string{rollbackSuffix, "-wal", "-shm", ".wal"}

// databaseOf returns the name of the database that an entry would be a journal of.
func databaseOf(e Entry) (name string, ok bool) {
	for _, suffix := range JournalSuffixes {
		if name, ok := strings.CutSuffix(string(Name(e)), suffix); ok && name != "" && !IsDir(e) {
			return name, true
		}
	}
	return "", false
}

// JournalOf returns the version of a journal, of those given oldest first, that a database needs, or
// nil. The trash has a database as it was when it was removed, so no other time matters.
func JournalOf(db Entry, versions []Entry) Entry {
	for _, e := range slices.Backward(versions) {
		if e.BtimeNs > db.RemovedNs {
			continue
		}
		earlier := db.RemovedNs - e.RemovedNs
		switch {
		case e.Sequence > db.Sequence: // it was still there
			return e
		case earlier > maxPause, e.RemovedNs < db.BtimeNs, e.RemovedNs < db.MtimeNs && db.MtimeNs <= db.RemovedNs:
			return nil
		case !strings.HasSuffix(string(e.Path), rollbackSuffix):
			return e // replaying a finished log into an unchanged database changes nothing
		case e.MtimeNs != 0 && e.RemovedNs-max(e.MtimeNs, db.MtimeNs) > max(earlier, settled):
			return e // its writer has died, and left the database half written
		}
		return nil // it would undo a finished transaction
	}
	return nil
}

// looksLikeLock reports whether an entry has a name that programs give to locks and journals.
func looksLikeLock(e Entry) bool {
	name := strings.ToLower(string(Name(e)))
	_, journal := databaseOf(e)
	return journal || name == "lock" || slices.Contains([]string{".lock", ".lck", ".pid"}, path.Ext(name))
}

// gitDirectory returns the repository that an entry was in, or "".
func gitDirectory(e Entry) string { return gitDirectoryOf(string(e.Path)) }

func gitDirectoryOf(name string) string {
	if before, _, ok := strings.Cut(name, ".git/"); ok {
		return before + ".git"
	}
	return ""
}

// isGitLock reports whether an entry is a lock of git, which is of no use without its process.
func isGitLock(e Entry) bool {
	return gitDirectory(e) != "" && !IsDir(e) && strings.HasSuffix(string(e.Path), ".lock")
}

// releasedLocks returns the selected locks that their programs have removed: they went before all
// other files, and either had come and gone before or were followed by a pause. Cargo.lock and its
// like go with the rest.
func releasedLocks(all []Entry, s selection, journals map[Entry]bool) map[Entry]bool {
	var first Entry
	released, removals := map[Entry]bool{}, map[string]int{}
	for _, e := range all {
		if !looksLikeLock(e) {
			if s.selected[e] && (first == nil || e.Sequence < first.Sequence) {
				first = e
			}
		} else if !e.Replaced && e.RemovedNs-e.BtimeNs <= maxPause {
			removals[string(e.Path)]++
		}
	}
	for _, e := range all {
		if first != nil && e.Sequence < first.Sequence && s.selected[e] && looksLikeLock(e) && !journals[e] && !e.Replaced {
			brief := e.RemovedNs-e.BtimeNs <= maxPause
			released[e] = brief && (removals[string(e.Path)] > 1 || first.RemovedNs-e.RemovedNs > settled)
		}
	}
	return released
}
