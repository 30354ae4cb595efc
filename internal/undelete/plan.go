package undelete

import (
	"maps"
	"path"
	"slices"
	"strings"
)

// Plan is the work of a restore below its path.
type Plan struct {
	// Levels holds the entries to restore. The directory of each exists, or is in an earlier level.
	Levels [][]Entry
	// Databases gives for each journal in Levels the entry that must have come back before it.
	Databases map[Entry]Entry
	// Remade has the directories in Levels whose contents go into the one that has their name now.
	Remade map[Entry]bool
	// Unconfirmed says that some of the entries would go beside files that exist.
	Unconfirmed bool
	// Passed counts the entries below the path that are not in Levels.
	Passed int
	// Withheld has the paths of journals, locks and repositories that only their own name restores.
	Withheld []string
	// Conflicts and Gaps belong to what is restored, but cannot come back.
	Conflicts []Entry
	Gaps      []Gap
}

// Contents plans the restore of what was in root: into root itself, or with merge into the directory
// that has its name now.
func (t *Trash) Contents(root Entry, merge bool) Plan {
	into := ""
	if merge {
		into = t.path
	}
	return t.plan(t.below(root), root, into)
}

// Missing plans the restore of what has been removed from the directories that exist below the path.
func (t *Trash) Missing() Plan {
	top := slices.DeleteFunc(slices.Clone(t.entries), func(e Entry) bool { return e.Depth <= 0 || e.ParentRemoved })
	return t.plan(top, nil, t.path)
}

// place identifies a name in a directory.
type place struct {
	parent uint64
	name   string
}

func placeOf(e Entry) place { return place{e.Parent, string(Name(e))} }

// pending is an entry whose directory exists or is restored.
type pending struct {
	Entry
	// into is empty if the directory is restored. Otherwise it is the tree whose files the entry would
	// be beside: the path, or the outermost directory below it that has been made again.
	into string
}

// occupancy is a question to the live tree.
type occupancy struct {
	dir    string
	hidden bool
}

// planner makes one Plan.
type planner struct {
	*Trash
	Plan
	selection
	versions map[place][]Entry // oldest first
	journals map[Entry]bool
	released map[Entry]bool
	occupied map[occupancy]bool
	withheld map[string]bool
	restored map[uint64]bool // directories, also those that have a successor
}

func (t *Trash) plan(top []Entry, root Entry, into string) Plan {
	all := slices.Clone(top)
	for i := 0; i < len(all); i++ {
		all = append(all, t.below(all[i])...)
	}
	p := &planner{
		Trash: t, Plan: Plan{Passed: len(all), Databases: map[Entry]Entry{}, Remade: map[Entry]bool{}},
		occupied: map[occupancy]bool{}, withheld: map[string]bool{}, restored: map[uint64]bool{root.GetInode(): true},
	}
	p.findJournals(all, into != "")
	p.selection = t.selectFrom(all, root, p.journals)
	if rest := p.withoutRepositories(all, into != ""); len(rest) < len(all) {
		all, p.selection = rest, t.selectFrom(rest, root, p.journals)
	}
	p.released = releasedLocks(all, p.selection, p.journals)

	var level []pending
	for _, e := range top {
		level = append(level, pending{e, into})
	}
	for journals := []Entry(nil); len(level) > 0 || len(journals) > 0; {
		chosen := journals
		journals, level = p.planLevel(level, &chosen)
		if len(chosen) > 0 {
			p.Levels, p.Passed = append(p.Levels, chosen), p.Passed-len(chosen)
		}
	}
	for _, g := range t.gaps {
		if (p.restored[g.Directory] || root == nil && !g.DirectoryRemoved) && !p.isWithheld(string(g.Path)+"/") && p.misses(g) {
			p.Gaps = append(p.Gaps, g)
		}
	}
	p.Withheld = slices.Sorted(maps.Keys(p.withheld))
	return p.Plan
}

// findJournals finds the entries that are named after a file beside them, in the trash or alive.
func (p *planner) findJournals(all []Entry, live bool) {
	p.versions, p.journals = map[place][]Entry{}, map[Entry]bool{}
	for _, e := range all {
		p.versions[placeOf(e)] = append(p.versions[placeOf(e)], e)
	}
	for _, e := range all {
		name, ok := databaseOf(e)
		if !ok {
			continue
		}
		p.journals[e] = slices.ContainsFunc(p.versions[place{e.Parent, name}], func(db Entry) bool { return !IsDir(db) })
		if !p.journals[e] && live {
			db, exists := p.live.stat(path.Join(path.Dir(string(e.Path)), name))
			p.journals[e] = exists && !db.Dir
		}
	}
}

// withoutRepositories leaves out what was in the git directories below the path that are in use. Git
// removes references and the state of merges all the time, and they must not come back.
func (p *planner) withoutRepositories(all []Entry, live bool) []Entry {
	inUse := map[string]bool{}
	return slices.DeleteFunc(slices.Clone(all), func(e Entry) bool {
		dir := gitDirectory(e)
		if !live || len(dir) <= len(p.path) {
			return false
		}
		if _, known := inUse[dir]; !known {
			f, _ := p.live.stat(dir)
			inUse[dir] = f.Dir && p.live.holds(dir, true, func(_ string, f File) bool { return !p.returned(f) })
		}
		if inUse[dir] {
			p.withheld[dir] = true
		}
		return inUse[dir]
	})
}

func (p *planner) isWithheld(name string) bool { return p.withheld[gitDirectoryOf(name)] }

// planLevel appends to chosen. It returns the journals of those entries, and the next level.
func (p *planner) planLevel(level []pending, chosen *[]Entry) (journals []Entry, next []pending) {
	for _, e := range p.choose(level) {
		now, taken := p.successor(e)
		switch {
		case taken && IsDir(e.Entry) && now.Dir:
			if p.restored[e.Inode] = true; len(p.children[e.Inode]) == 0 {
				continue
			}
			if p.Remade[e.Entry] = true; e.into == p.path {
				e.into = string(e.Path)
			}
		case taken:
			if superseded := now.Born > e.RemovedNs && now.Born <= p.first && p.at.IsZero(); !superseded {
				p.Conflicts = append(p.Conflicts, e.Entry)
			}
			continue
		case !p.admit(e):
			continue
		default:
			journals = append(journals, p.journalsOf(e)...)
			e.into = ""
		}
		if *chosen = append(*chosen, e.Entry); IsDir(e.Entry) {
			p.restored[e.Inode] = true
			for _, child := range p.below(e.Entry) {
				next = append(next, pending{child, e.into})
			}
		}
	}
	return journals, next
}

// choose picks one selected entry for each name: the first after the time, or else the last.
func (p *planner) choose(level []pending) (chosen []pending) {
	index := map[place]int{}
	for _, e := range level {
		switch i, seen := index[placeOf(e.Entry)]; {
		case !p.selected[e.Entry], isGitLock(e.Entry):
		case p.journals[e.Entry]: // journalsOf takes it back if it is restored
			p.withheld[string(e.Path)] = true
		case !seen:
			index[placeOf(e.Entry)], chosen = len(chosen), append(chosen, e)
		case p.at.IsZero():
			chosen[i] = e
		}
	}
	return chosen
}

// successor returns what has an entry's name now.
func (p *planner) successor(e pending) (now File, taken bool) {
	if e.into == "" || !e.Taken && !e.ParentRemoved {
		return File{}, false
	}
	now, taken = p.live.stat(string(e.Path))
	return now, taken || e.Taken
}

// admit decides about an entry whose name is free.
func (p *planner) admit(e pending) bool {
	beside := e.into != "" && p.isOccupied(e)
	if p.released[e.Entry] || beside && looksLikeLock(e.Entry) {
		p.withheld[string(e.Path)] = true
		return false
	}
	p.Unconfirmed = p.Unconfirmed || beside
	return true
}

// isOccupied reports whether an entry would go into a tree that has files of its own. Hidden names
// count only for a hidden one, so that "rm -rf dir/*" leaves a tree vacant.
func (p *planner) isOccupied(e pending) bool {
	q := occupancy{e.into, strings.HasPrefix(string(e.Path), strings.TrimSuffix(e.into, "/")+"/.")}
	occupied, known := p.occupied[q]
	if !known {
		occupied = p.live.holds(q.dir, q.hidden, func(name string, f File) bool {
			return !p.returned(f) || gitDirectoryOf(name) != ""
		})
		p.occupied[q] = occupied
	}
	return occupied
}

// journalsOf returns the journals that come back with a file.
func (p *planner) journalsOf(db pending) (journals []Entry) {
	if IsDir(db.Entry) {
		return nil
	}
	for _, suffix := range JournalSuffixes {
		e := JournalOf(db.Entry, p.versions[place{db.Parent, string(Name(db.Entry)) + suffix}])
		if e != nil && p.journals[e] {
			delete(p.withheld, string(e.Path))
			journals, p.Databases[e] = append(journals, e), db.Entry
		}
	}
	return journals
}
