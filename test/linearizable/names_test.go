package linearizable

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/anishathalye/porcupine"
	"golang.org/x/sys/unix"
)

// The mixes of calls. Repetition is weight.
var (
	fileCalls      = []verb{create, create, unlink, stat, stat, rename, rename, noReplace, exchange}
	linkCalls      = slices.Concat(fileCalls, []verb{link, link, link, unlink})
	directoryCalls = slices.Concat(fileCalls, []verb{
		mkdir, mkdir, mkdir, mkdir, rmdir, rmdir, unlink, createChild, createChild, unlinkChild, statChild,
	})
)

// names has all threads make random calls on the same few paths.
func names(mix []verb) func(*round) error {
	const callsPerThread = 16
	return func(r *round) error {
		for _, parent := range []string{"p", "q"} {
			if err := os.Mkdir(r.path(r.home, parent), 0o755); err != nil {
				return err
			}
		}
		histories := make([][]porcupine.Operation, len(r.threads))
		call := func(t *thread, c nameCall, quiescent bool) (nameCall, error) {
			c.id, c.thread = 100*t.id+len(histories[t.id])+1, t.id
			began := t.now()
			err := t.execute(&c)
			if !quiescent {
				c.links = 0 // stat reads the count after its lookup
			}
			staleName.checked.Add(1)
			mayBeStale := !quiescent && !r.local && slices.Contains(mix, mkdir) // see dropStale
			if err != nil && (!errors.As(err, &c.errno) || !slices.Contains(nameErrors, c.errno) && (c.errno != unix.ESTALE || !mayBeStale)) {
				return c, fmt.Errorf("%v: %w", c, err)
			}
			histories[t.id] = append(histories[t.id], t.record(began, c))
			return c, nil
		}
		err := r.parallel(func(t *thread) error {
			return t.repeat(callsPerThread, func() error {
				order := t.rand.Perm(len(paths))
				_, err := call(t, nameCall{verb: pick(t.rand, mix), path: order[0], to: order[1]}, false)
				return err
			})
		})
		if err != nil {
			return err
		}
		for _, t := range r.threads[:mounts] {
			for i, path := range paths {
				c, err := call(t, nameCall{verb: stat, path: i}, true)
				if err != nil {
					return fmt.Errorf("%v, at the end: %w", t, err)
				}
				if err := checkListed(t.path(t.mount, path), c.errno == 0); err != nil {
					return err
				}
			}
		}
		all := slices.Concat(histories...)
		history, err := dropStale(all)
		if err != nil {
			return err
		}
		staleName.excused.Add(int64(len(all) - len(history)))
		earlyNoEntry.checked.Add(1)
		if checkNames(history) == nil {
			return nil
		}
		earlyNoEntry.excused.Add(1)
		return checkNames(r.dropEarlyNoEntry(history))
	}
}

// dropStale leaves out the calls that failed with ESTALE, which must therefore have had no effect.
// The kernel fails so if it finds a directory that another mount has moved, while a cross-directory
// rename on its own mount keeps it from moving the dentry (__d_unalias). Any other ESTALE is an error.
func dropStale(calls []porcupine.Operation) (rest []porcupine.Operation, _ error) {
	for _, op := range calls {
		if op.Input.(nameCall).errno != unix.ESTALE {
			rest = append(rest, op)
			continue
		}
		var movedElsewhere, renamingHere bool
		for _, other := range calls {
			c := other.Input.(nameCall)
			if !c.verb.isRename() || filepath.Dir(paths[c.path]) == filepath.Dir(paths[c.to]) {
				continue
			}
			if other.ClientId%mounts == op.ClientId%mounts {
				renamingHere = renamingHere || overlap(op, other)
			} else {
				movedElsewhere = movedElsewhere || c.errno == 0 && other.Call <= op.Return
			}
		}
		if !movedElsewhere || !renamingHere {
			return nil, fmt.Errorf("mount %d thread %d: %v (after a move on another mount: %v; during one on this mount: %v)%s",
				op.ClientId%mounts, op.ClientId, op.Input, movedElsewhere, renamingHere, callsUntil(calls, op.Return))
		}
	}
	return rest, nil
}

// callsUntil lists the calls that had begun by some time, each on a new line.
func callsUntil(calls []porcupine.Operation, end int64) (text string) {
	for _, op := range calls {
		if op.Call <= end {
			text += fmt.Sprintf("\n%d to %d: mount %d thread %d: %v", op.Call, op.Return, op.ClientId%mounts, op.ClientId, op.Input)
		}
	}
	return text
}

// dropEarlyNoEntry leaves out the calls whose ENOENT may precede a stat that still finds the name.
// vfs_unlink and vfs_rmdir mark an inode as removed before they drop its dentry, and other calls
// in the same kernel can see that.
func (r *round) dropEarlyNoEntry(calls []porcupine.Operation) []porcupine.Operation {
	return slices.DeleteFunc(slices.Clone(calls), func(op porcupine.Operation) bool {
		failed, removal := op.Input.(nameCall), rmdir
		if failed.verb == link {
			removal = unlink
		}
		return failed.hasTwoSteps() && failed.errno == unix.ENOENT && slices.ContainsFunc(calls, func(other porcupine.Operation) bool {
			c := other.Input.(nameCall)
			return c.verb == removal && c.errno == 0 && overlap(op, other) && r.kernel(c.thread%mounts) == r.kernel(failed.thread%mounts)
		})
	})
}

func TestOnlyARenameOnTheSameMountExcusesESTALE(t *testing.T) {
	op := func(thread int, from, to int64, c nameCall) porcupine.Operation {
		return porcupine.Operation{ClientId: thread, Call: from, Return: to, Input: c}
	}
	across, within := nameCall{verb: rename, to: 2}, nameCall{verb: rename, to: 1}
	moved, stale := op(1, 1, 2, across), op(0, 5, 6, nameCall{verb: stat, errno: unix.ESTALE})
	for name, test := range map[string]struct {
		others  []porcupine.Operation
		excused bool
	}{
		"the kernel's race":          {[]porcupine.Operation{moved, op(mounts, 4, 7, across)}, true},
		"nothing was moved":          {[]porcupine.Operation{op(mounts, 4, 7, across)}, false},
		"an earlier rename":          {[]porcupine.Operation{moved, op(mounts, 3, 4, across)}, false},
		"a rename on another mount":  {[]porcupine.Operation{moved, op(2, 4, 7, across)}, false},
		"a rename within its parent": {[]porcupine.Operation{moved, op(mounts, 4, 7, within)}, false},
	} {
		if _, err := dropStale(append(test.others, stale)); (err == nil) != test.excused {
			t.Errorf("%s: want excused %v, got %v", name, test.excused, err)
		}
	}
}

// nameErrors are the errors that the model can predict.
var nameErrors = []unix.Errno{unix.ENOENT, unix.EEXIST, unix.EISDIR, unix.ENOTDIR, unix.ENOTEMPTY, unix.EPERM}

// execute makes the system call and stores what it reports in c.
func (t *thread) execute(c *nameCall) error {
	path, to := t.path(t.mount, paths[c.path]), t.path(t.mount, paths[c.to])
	if c.verb.onChild() {
		path += "/child"
	}
	var st unix.Stat_t
	switch c.verb {
	case create, createChild:
		fd, err := unix.Open(path, unix.O_CREAT|unix.O_EXCL|unix.O_WRONLY, 0o644)
		if err != nil {
			return err
		}
		if err := errors.Join(unix.Fstat(fd, &st), unix.Close(fd)); err != nil {
			return fmt.Errorf("fstat and close: %v", err) // not an errno of the creation
		}
		c.inode = st.Ino
		return nil
	case stat, statChild:
		err := unix.Lstat(path, &st)
		c.inode, c.dir, c.links = st.Ino, st.Mode&unix.S_IFMT == unix.S_IFDIR, int(st.Nlink)
		return err
	case mkdir:
		return unix.Mkdir(path, 0o755)
	case unlink, unlinkChild:
		return unix.Unlink(path)
	case rmdir:
		return unix.Rmdir(path)
	case link:
		return unix.Link(path, to)
	}
	flags := map[verb]uint{rename: 0, noReplace: unix.RENAME_NOREPLACE, exchange: unix.RENAME_EXCHANGE}
	return unix.Renameat2(unix.AT_FDCWD, path, unix.AT_FDCWD, to, flags[c.verb])
}

func checkListed(path string, exists bool) error {
	entries, err := os.ReadDir(filepath.Dir(path))
	if err != nil {
		return err
	}
	listed := slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() == filepath.Base(path) })
	if listed != exists {
		return fmt.Errorf("at the end, %s is listed: %v, but found by stat: %v", path, listed, exists)
	}
	return nil
}
