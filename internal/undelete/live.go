package undelete

import (
	"path"
	"strings"
)

// File describes a name that exists. Its times are in nanoseconds since 1970.
type File struct {
	Dir                     bool
	Born, Modified, Changed int64
}

// Lister returns the names in a directory that exists.
type Lister func(dir string) (map[string]File, error)

// liveTree reads each directory once.
type liveTree struct {
	list Lister
	dirs map[string]map[string]File // nil: it cannot be read
}

func newLiveTree(list Lister) *liveTree {
	return &liveTree{list, map[string]map[string]File{}}
}

func (l *liveTree) names(dir string) map[string]File {
	names, known := l.dirs[dir]
	if !known {
		var err error
		if names, err = l.list(dir); err != nil {
			names = nil
		}
		l.dirs[dir] = names
	}
	return names
}

func (l *liveTree) stat(name string) (File, bool) {
	f, ok := l.names(path.Dir(name))[path.Base(name)]
	return f, ok
}

// holds reports whether a tree has a file that matches, or a directory that cannot be read. Without
// hidden, it ignores the names at its top that "*" does not match.
func (l *liveTree) holds(dir string, hidden bool, matches func(name string, f File) bool) bool {
	names := l.names(dir)
	for _, dirs := range []bool{false, true} { // files first, which cost no request
		for name, f := range names {
			if f.Dir != dirs || !hidden && strings.HasPrefix(name, ".") {
				continue
			}
			if name = path.Join(dir, name); f.Dir && l.holds(name, true, matches) || !f.Dir && matches(name, f) {
				return true
			}
		}
	}
	return names == nil
}

// returned reports whether a file is as it was before a removal, and has got its name since. An
// earlier restore of that removal leaves such files.
func (s *selection) returned(f File) bool {
	return max(f.Born, f.Modified) <= s.first && f.Changed > s.last && s.first <= s.last
}
