package linearizable

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/anishathalye/porcupine"
	"golang.org/x/sys/unix"
)

// paths are the names that the threads compete for. Their parents never change.
var paths = [...]string{"p/a", "p/b", "q/a", "q/b"}

type verb string

const (
	create    verb = "create"
	mkdir     verb = "mkdir"
	unlink    verb = "unlink"
	rmdir     verb = "rmdir"
	stat      verb = "stat"
	link      verb = "link"
	rename    verb = "rename"
	noReplace verb = "rename-noreplace"
	exchange  verb = "rename-exchange"

	// These act on the file "child" in the directory at the path.
	createChild verb = "create-child"
	unlinkChild verb = "unlink-child"
	statChild   verb = "stat-child"
)

func (v verb) isRename() bool { return v == rename || v == noReplace || v == exchange }
func (v verb) onChild() bool  { return v == createChild || v == unlinkChild || v == statChild }

// object is a file or a directory. The zero value stands for an absent name.
type object struct {
	id       int    // of the call that created it
	inode    uint64 // 0 until a call has reported it
	dir      bool
	hasChild bool
}

// namespace is the state of the model.
type namespace struct {
	at       [len(paths)]object
	resolved [maxThreads]object // by the first step of each thread's call in progress
}

func (s namespace) find(id int) int {
	return slices.IndexFunc(s.at[:], func(o object) bool { return o.id == id })
}

func (s namespace) String() string {
	var entries []string
	for i, o := range s.at {
		if o.id == 0 {
			continue
		}
		entry := fmt.Sprintf("%s=#%d", paths[i], o.id)
		if o.dir {
			entry += "/"
		}
		if o.hasChild {
			entry += "child"
		}
		entries = append(entries, entry)
	}
	return "{" + strings.Join(entries, " ") + "}"
}

// nameCall is a system call on names, with its result.
type nameCall struct {
	id, thread int
	verb       verb
	path, to   int // indexes of paths

	errno unix.Errno
	inode uint64 // from create and stat
	dir   bool   // from stat
	links int    // from stat; 0 unless no other call is in progress
}

func (c nameCall) String() string {
	text := fmt.Sprintf("%s %s", c.verb, paths[c.path])
	if c.verb == link || c.verb.isRename() {
		text += " " + paths[c.to]
	}
	switch {
	case c.errno != 0:
		return text + ": " + unix.ErrnoName(c.errno)
	case c.inode != 0:
		return fmt.Sprintf("%s: inode %d", text, c.inode)
	}
	return text + ": ok"
}

// hasTwoSteps reports whether the call resolves its first path before it takes effect. The kernel
// refuses a rename after two lookups (do_renameat2), and its locks do not exclude other mounts.
func (c nameCall) hasTwoSteps() bool {
	refused := c.errno == unix.EEXIST || c.errno == unix.EISDIR || c.errno == unix.ENOTDIR
	return c.verb == link || c.verb.onChild() || c.verb.isRename() && refused
}

// resolution is the first step of a call that has two.
type resolution struct{ call nameCall }

func (r resolution) String() string { return fmt.Sprintf("(first lookup of %v)", r.call) }

func (r resolution) apply(s namespace) (bool, namespace) {
	found := s.at[r.call.path]
	if found.id == 0 {
		found.id = absent
	}
	s.resolved[r.call.thread] = object{id: found.id, dir: found.dir}
	return true, s
}

// absent is the id in namespace.resolved after a lookup that found nothing.
const absent = -1

func (c nameCall) apply(s namespace) (bool, namespace) {
	source := s.at[c.path]
	if c.hasTwoSteps() {
		source, s.resolved[c.thread] = s.resolved[c.thread], object{}
		if source.id == 0 {
			return false, s // the first step is still to come
		}
	}
	var errno unix.Errno
	switch {
	case c.verb == create || c.verb == mkdir:
		if source.id != 0 {
			return c.errno == unix.EEXIST, s
		}
		s.at[c.path] = object{id: c.id, inode: c.inode, dir: c.verb == mkdir}
	case source.id == 0 || source.id == absent:
		errno = unix.ENOENT
	case c.verb == stat:
		return c.errno == 0 && s.observe(c), s
	case c.verb == unlink || c.verb == rmdir:
		if errno = removable(source, c.verb == rmdir); errno == 0 {
			s.at[c.path] = object{}
		}
	case c.verb == link:
		errno = s.link(source, c.to)
	case c.verb.isRename():
		errno = s.rename(source, c)
	default:
		errno = s.onChild(source, c.verb)
	}
	return c.errno == errno, s
}

// removable returns the error of a call that expects a directory, or a file, in place of o.
func removable(o object, wantDir bool) unix.Errno {
	switch {
	case o.dir && !wantDir:
		return unix.EISDIR
	case !o.dir && wantDir:
		return unix.ENOTDIR
	case o.hasChild:
		return unix.ENOTEMPTY
	}
	return 0
}

// observe checks the result of a stat, and learns the inode number of a new directory from it.
func (s *namespace) observe(c nameCall) bool {
	found, links := &s.at[c.path], 0
	for _, o := range s.at {
		if o.id == found.id {
			links++
		} else if o.inode == c.inode {
			return false
		}
	}
	if found.inode == 0 {
		found.inode = c.inode
	}
	return found.inode == c.inode && found.dir == c.dir && (c.links == 0 || c.dir || c.links == links)
}

func (s *namespace) link(source object, to int) unix.Errno {
	current := s.find(source.id)
	switch {
	case s.at[to].id != 0:
		return unix.EEXIST
	case source.dir:
		return unix.EPERM
	case current < 0:
		return unix.ENOENT
	}
	s.at[to] = s.at[current]
	return 0
}

func (s *namespace) rename(source object, c nameCall) unix.Errno {
	target := s.at[c.to]
	switch {
	case target.id == 0 && c.verb == exchange:
		return unix.ENOENT
	case target.id != 0 && c.verb == noReplace:
		return unix.EEXIST
	case target.id == source.id:
		return 0 // two links to one file both stay
	case c.verb == exchange:
		s.at[c.path], s.at[c.to] = target, source
		return 0
	case target.id != 0 && removable(target, source.dir) != 0:
		return removable(target, source.dir)
	}
	s.at[c.path], s.at[c.to] = object{}, source
	return 0
}

func (s *namespace) onChild(parent object, v verb) unix.Errno {
	current := s.find(parent.id)
	switch {
	case !parent.dir:
		return unix.ENOTDIR
	case current < 0, v != createChild && !s.at[current].hasChild:
		return unix.ENOENT
	case v == createChild && s.at[current].hasChild:
		return unix.EEXIST
	}
	s.at[current].hasChild = v != unlinkChild
	return 0
}

// checkNames checks a history of nameCalls that starts with all paths absent.
func checkNames(calls []porcupine.Operation) error {
	var history []porcupine.Operation
	for _, op := range calls {
		c := op.Input.(nameCall)
		if c.hasTwoSteps() {
			first := op
			first.Input = resolution{c}
			history = append(history, first)
		}
		history = append(history, op)
	}
	return checkHistory(namespace{}, history)
}

// After p/a is created, the calls of each case run concurrently.
func TestNamesModel(t *testing.T) {
	for name, test := range map[string]struct {
		calls []nameCall
		legal bool
	}{
		"one rename wins":  {[]nameCall{{verb: rename, to: 1}, {verb: rename, to: 1, errno: unix.ENOENT}}, true},
		"two renames win":  {[]nameCall{{verb: rename, to: 1}, {verb: rename, to: 1}}, false},
		"two links win":    {[]nameCall{{verb: link, to: 1}, {verb: link, to: 1}}, false},
		"two unlinks win":  {[]nameCall{{verb: unlink}, {verb: unlink}}, false},
		"two mkdirs win":   {[]nameCall{{verb: mkdir, path: 1}, {verb: mkdir, path: 1}}, false},
		"link follows":     {[]nameCall{{verb: rename, to: 1}, {verb: link, to: 2}}, true},
		"stat of another":  {[]nameCall{{verb: stat, inode: 8}}, false},
		"unexpected errno": {[]nameCall{{verb: stat, errno: unix.ESTALE}}, false},
	} {
		history := []porcupine.Operation{{Input: nameCall{id: 1, verb: create, inode: 7}, Return: 1}}
		for i, c := range test.calls {
			c.id, c.thread = 2+i, i
			history = append(history, porcupine.Operation{ClientId: i, Input: c, Call: 2, Return: 3})
		}
		if err := checkNames(history); (err == nil) != test.legal {
			t.Errorf("%s: want legal %v, got %v", name, test.legal, err)
		}
	}
}
