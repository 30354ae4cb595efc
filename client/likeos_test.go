package client

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

// twinTrees are equal trees in a cluster and on the local filesystem.
type twinTrees struct {
	c             *Client
	remote, local string
}

func newTwinTrees(t *testing.T, c *Client) twinTrees {
	local := t.TempDir()
	w := twinTrees{c, "/" + filepath.Base(local) + "/", local + "/"}
	must(t, errors.Join(c.MkdirAll(t.Context(), w.remote+"d/sub", 0o777), os.MkdirAll(w.local+"d/sub", 0o777)))
	for _, name := range []string{"f", "d/f", "other"} {
		touch(t, c, w.remote+name, name)
		must(t, os.WriteFile(w.local+name, []byte(name), 0o666))
	}
	top, err := c.Stat(t.Context(), w.remote)
	must(t, err)
	for name, target := range map[string]string{"link": "f", "deep": "d/sub", "dangling": "none", "slashed": "f/"} {
		_, err := c.Symlink(t.Context(), root, top.Inode, name, target)
		must(t, errors.Join(err, os.Symlink(target, w.local+name)))
	}
	return w
}

func (w twinTrees) compare(t *testing.T, after string) {
	t.Helper()
	describe := func(name string, mode uint32, size int64) string {
		if mode&unix.S_IFMT != unix.S_IFREG {
			return fmt.Sprintf("%s %o", name, mode&unix.S_IFMT)
		}
		return fmt.Sprintf("%s %o %d", name, mode, size)
	}
	var got, want []string
	must(t, w.c.Walk(t.Context(), w.remote, func(name string, attr Attr, err error) error {
		got = append(got, describe(strings.TrimPrefix(name, w.remote), attr.Mode, int64(attr.Size)))
		return err
	}))
	must(t, filepath.WalkDir(w.local, func(name string, _ fs.DirEntry, err error) error {
		var st unix.Stat_t
		err = errors.Join(err, unix.Lstat(name, &st))
		want = append(want, describe(strings.TrimPrefix(name, w.local), st.Mode, st.Size))
		return err
	}))
	if !slices.Equal(got, want) {
		t.Errorf("%s leaves %q, but with package os %q", after, got, want)
	}
}

func closeOpened(f io.Closer, err error) error {
	if err != nil {
		return err
	}
	return f.Close()
}

func errorOf(_ any, err error) error { return err }

func TestPathCallsMatchPackageOS(t *testing.T) {
	testsize.Long(t)
	testsize.Exhaustive(t)
	onBusyCluster(t, func(t *testing.T, cluster *busyCluster) {
		c, ctx := connect(t, cluster), t.Context()
		for op, call := range map[string]func(w twinTrees, remote, local string) (got, want error){
			"Lstat": func(_ twinTrees, r, l string) (_, _ error) { return errorOf(c.Lstat(ctx, r)), errorOf(os.Lstat(l)) },
			"Create": func(_ twinTrees, r, l string) (_, _ error) {
				return closeOpened(c.Create(ctx, r)), closeOpened(os.Create(l))
			},
			"MkdirAll": func(_ twinTrees, r, l string) (_, _ error) { return c.MkdirAll(ctx, r, 0o777), os.MkdirAll(l, 0o777) },
			"Remove":   func(_ twinTrees, r, l string) (_, _ error) { return c.Remove(ctx, r), os.Remove(l) },
			"RemoveAll": func(_ twinTrees, r, l string) (_, _ error) {
				err := c.RemoveAll(ctx, r)
				if path.Base(r) == ".." || strings.HasSuffix(r, "/") && errors.Is(err, proto.NotDir) {
					return err, fs.ErrInvalid // like rm(1); package os would remove something
				}
				return err, os.RemoveAll(l)
			},
			"Rename from": func(w twinTrees, r, l string) (_, _ error) {
				return c.RenamePath(ctx, r, w.remote+"moved"), os.Rename(l, w.local+"moved")
			},
			"Rename to": func(w twinTrees, r, l string) (_, _ error) {
				return c.RenamePath(ctx, w.remote+"other", r), os.Rename(w.local+"other", l)
			},
		} {
			for _, name := range strings.Fields("EMPTY f f/ f/. d/ d/. d/sub/.. link link/ slashed deep/ deep/. deep/../f dangling dangling/x new/ new/. new/../f") {
				w := newTwinTrees(t, c)
				remote, local := w.remote+name, w.local+name
				if name == "EMPTY" && op != "Lstat" { // calls that only read take it for the root
					remote, local = "", ""
				}
				if got, want := call(w, remote, local); (got == nil) != (want == nil) {
					t.Errorf("%s %s: %v, but with package os %v", op, name, got, want)
				}
				w.compare(t, op+" "+name)
			}
		}
	})
}

func TestRemoveAllSparesTheRoot(t *testing.T) {
	onBusyCluster(t, func(t *testing.T, cluster *busyCluster) {
		c := connect(t, cluster)
		w := newTwinTrees(t, c)
		for _, name := range []string{"/", "//", ".", "./", "..", "/..", w.remote + "../"} {
			if c.RemoveAll(t.Context(), name) == nil {
				t.Errorf("%q was not refused", name)
			}
			w.compare(t, "RemoveAll "+name)
		}
	})
}

func TestDefaultCredFollowsTheUmask(t *testing.T) {
	onBusyCluster(t, func(t *testing.T, cluster *busyCluster) {
		c, explicit := connect(t, cluster), connect(t, cluster, func(o *Options) { o.Cred = root })
		defer unix.Umask(unix.Umask(0o027))
		touch(t, c, "/file", "")
		touch(t, explicit, "/explicit", "")
		must(t, c.MkdirAll(t.Context(), "/dir", 0o777))
		for name, want := range map[string]uint32{"/file": 0o640, "/dir": 0o750, "/explicit": 0o644} {
			if attr, err := c.Stat(t.Context(), name); err != nil || attr.Mode&0o777 != want {
				t.Errorf("%s: mode %o, %v; want %o", name, attr.Mode, err, want)
			}
		}
	})
}

func TestAppendPositionMatchesPackageOS(t *testing.T) {
	testsize.Exhaustive(t)
	onBusyCluster(t, func(t *testing.T, cluster *busyCluster) {
		w := newTwinTrees(t, connect(t, cluster))
		positions := func(f interface {
			io.WriteSeeker
			io.Closer
		}, err error) (list []int64) {
			must(t, err)
			for _, text := range []string{"abc", "", "de"} {
				must(t, errorOf(f.Seek(1, io.SeekStart)))
				must(t, errorOf(io.WriteString(f, text)))
				at, err := f.Seek(0, io.SeekCurrent)
				must(t, err)
				list = append(list, at)
			}
			must(t, f.Close())
			if _, err := f.Seek(0, io.SeekStart); err == nil {
				t.Errorf("%T seeks after Close", f)
			}
			return list
		}
		const flags = os.O_RDWR | os.O_APPEND
		got, want := positions(w.c.OpenFile(t.Context(), w.remote+"other", flags, 0)), positions(os.OpenFile(w.local+"other", flags, 0))
		if !slices.Equal(got, want) {
			t.Errorf("positions %v, but with package os %v", got, want)
		}
		w.compare(t, "append")
	})
}
