package linearizable

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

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
			if err != nil && (!errors.As(err, &c.errno) || !slices.Contains(nameErrors, c.errno)) {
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
		history := slices.Concat(histories...)
		if err = checkNames(history); err != nil && r.local {
			return checkNames(dropEarlyNoEntry(history))
		}
		return err
	}
}

// dropEarlyNoEntry leaves out the calls whose ENOENT may precede a stat that still finds the name on a
// local filesystem. vfs_unlink and vfs_rmdir mark an inode as removed before they drop its dentry.
func dropEarlyNoEntry(calls []porcupine.Operation) []porcupine.Operation {
	return slices.DeleteFunc(slices.Clone(calls), func(op porcupine.Operation) bool {
		failed, removal := op.Input.(nameCall), rmdir
		if failed.verb == link {
			removal = unlink
		}
		return failed.hasTwoSteps() && failed.errno == unix.ENOENT && slices.ContainsFunc(calls, func(other porcupine.Operation) bool {
			c := other.Input.(nameCall)
			return c.verb == removal && c.errno == 0 && overlap(op, other)
		})
	})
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
