package client_test

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

// These tests make the same calls on a local directory through package os and on a cluster through
// client.OS, and compare results, errors and the trees that are left.

// osFile is what *os.File and *client.OSFile have in common.
type osFile interface {
	fs.ReadDirFile
	io.WriteSeeker
	io.ReaderAt
	io.WriterAt
	io.StringWriter
	Name() string
	Sync() error
	Truncate(int64) error
	Chmod(fs.FileMode) error
	Chown(uid, gid int) error
}

// osCalls holds either implementation, which also proves that the signatures are equal.
type osCalls struct {
	Chmod, Mkdir, MkdirAll func(string, fs.FileMode) error
	Chown, Lchown          func(string, int, int) error
	Chtimes                func(string, time.Time, time.Time) error
	Link, Rename, Symlink  func(string, string) error
	Remove, RemoveAll      func(string) error
	Stat, Lstat            func(string) (fs.FileInfo, error)
	ReadDir                func(string) ([]fs.DirEntry, error)
	ReadFile               func(string) ([]byte, error)
	Readlink               func(string) (string, error)
	Truncate               func(string, int64) error
	WriteFile              func(string, []byte, fs.FileMode) error
	OpenFile               func(string, int, fs.FileMode) (osFile, error)
}

func opener[F osFile](open func(string, int, fs.FileMode) (F, error)) func(string, int, fs.FileMode) (osFile, error) {
	return func(name string, flag int, perm fs.FileMode) (osFile, error) { return open(name, flag, perm) }
}

var localCalls = osCalls{
	os.Chmod, os.Mkdir, os.MkdirAll, os.Chown, os.Lchown, os.Chtimes, os.Link, os.Rename, os.Symlink,
	os.Remove, os.RemoveAll, os.Stat, os.Lstat, os.ReadDir, os.ReadFile, os.Readlink, os.Truncate,
	os.WriteFile, opener(os.OpenFile),
}

func clusterCalls(o client.OS) osCalls {
	return osCalls{
		o.Chmod, o.Mkdir, o.MkdirAll, o.Chown, o.Lchown, o.Chtimes, o.Link, o.Rename, o.Symlink,
		o.Remove, o.RemoveAll, o.Stat, o.Lstat, o.ReadDir, o.ReadFile, o.Readlink, o.Truncate,
		o.WriteFile, opener(o.OpenFile),
	}
}

// oldTime is before any time that a test run gets from the clock.
var oldTime = time.Date(2001, 2, 3, 4, 5, 6, 0, time.UTC)

// describe formats results without what may differ between file systems.
func describe(results ...any) string {
	var words []string
	for _, result := range results {
		switch r := result.(type) {
		case error:
			words = append(words, describeError(r))
		case fs.FileInfo:
			words = append(words, describeInfo(r))
		case []fs.DirEntry:
			var names []string
			for _, e := range r {
				names = append(names, fs.FormatDirEntry(e))
			}
			words = append(words, fmt.Sprint(names))
		case []byte:
			words = append(words, fmt.Sprintf("%q", r))
		default:
			words = append(words, fmt.Sprint(r))
		}
	}
	return strings.Join(words, ", ")
}

func describeError(err error) string {
	if err == io.EOF {
		return "EOF"
	}
	name := unix.ErrnoName(proto.KindOf(err).Errno())
	if errors.Is(err, fs.ErrClosed) {
		name = "closed"
	}
	return fmt.Sprintf("%T %s %v", err, name, []bool{
		errors.Is(err, fs.ErrNotExist), errors.Is(err, fs.ErrExist), errors.Is(err, fs.ErrPermission),
		os.IsNotExist(err), os.IsExist(err), os.IsPermission(err), errors.Is(err, proto.KindOf(err).Errno()),
	})
}

func describeInfo(info fs.FileInfo) string {
	var uid, gid uint32
	var links uint64
	switch sys := info.Sys().(type) {
	case *syscall.Stat_t:
		uid, gid, links = sys.Uid, sys.Gid, uint64(sys.Nlink)
	case *client.Attr:
		uid, gid, links = sys.UID, sys.GID, uint64(sys.Nlink)
	}
	text := fmt.Sprintf("%s %v %d:%d", info.Name(), info.Mode(), uid, gid)
	if !info.IsDir() {
		text += fmt.Sprintf(" size %d links %d", info.Size(), links)
	}
	if mtime := info.ModTime(); !mtime.After(oldTime) {
		text += " " + mtime.UTC().String()
	}
	return text
}

func describeTree(s osCalls, name string) (lines []string) {
	info, err := s.Lstat(name)
	line := name + ": " + describe(info, err)
	switch {
	case err != nil:
	case info.IsDir():
		entries, err := s.ReadDir(name)
		line += describe(err)
		for _, e := range entries {
			lines = append(lines, describeTree(s, name+"/"+e.Name())...)
		}
	case info.Mode().IsRegular():
		line += describe(s.ReadFile(name))
	default:
		line += describe(s.Readlink(name))
	}
	return append(lines, line)
}

// twins are a local directory and one with the same absolute path in a cluster.
type twins struct {
	t        *testing.T
	cluster  osCalls
	base     string
	top      string // of the current trees; the tests' paths never lead above it
	dir      string // two levels below top, with a trailing slash
	uid, gid int
	trees    int
}

// eachUser runs a test as the current user and, if that is root, as an unprivileged one. The second
// client uses metadata write-back, so that its local rules are compared as well.
func eachUser(t *testing.T, test func(w *twins)) {
	defer unix.Umask(unix.Umask(0o027))
	run := func(t *testing.T, uid, gid int, opts client.Options) {
		base, err := os.MkdirTemp("", "twins")
		noError(t, err)
		t.Cleanup(func() { removeLocal(t, base) })
		connect := newSDKCluster(t)
		admin := connect(client.Options{Cred: client.Cred{Umask: 0o022}}).OS(t.Context())
		noError(t, admin.MkdirAll(base, 0o755), admin.Chown(base, uid, gid), os.Chown(base, uid, gid))
		if uid != os.Geteuid() {
			runtime.LockOSThread() // the thread, with its ids, ends with the test
			noError(t, unix.Setfsgid(gid), unix.Setfsuid(uid))
			defer func() { noError(t, unix.Setfsuid(0), unix.Setfsgid(os.Getegid())) }()
			if _, err := os.Stat(base); err != nil {
				t.Skipf("user %d cannot reach the temporary directory: %v", uid, err)
			}
		}
		test(&twins{t: t, cluster: clusterCalls(connect(opts).OS(t.Context())), base: base, uid: uid, gid: gid})
	}
	t.Run("current user", func(t *testing.T) { run(t, os.Geteuid(), os.Getegid(), client.Options{}) })
	if os.Geteuid() == 0 {
		cred := client.Cred{UID: 4711, GID: 4712, Umask: 0o027}
		t.Run("unprivileged", func(t *testing.T) { run(t, 4711, 4712, client.Options{Cred: cred, NamesBehind: true}) })
	}
}

// removeLocal also removes directories that a test has made inaccessible.
func removeLocal(t *testing.T, dir string) {
	noError(t, filepath.WalkDir(dir, func(name string, e fs.DirEntry, err error) error {
		if err == nil && e.IsDir() {
			err = os.Chmod(name, 0o700)
		}
		return err
	}), os.RemoveAll(dir))
}

// reset starts a new pair of trees.
func (w *twins) reset(build func(s osCalls, dir string) error) {
	w.trees++
	w.top = fmt.Sprintf("%s/%d", w.base, w.trees)
	w.dir = w.top + "/up/dir/"
	for _, s := range []osCalls{localCalls, w.cluster} {
		noError(w.t, s.MkdirAll(w.dir, 0o777), build(s, w.dir))
	}
}

// call compares the results of one call, and reports whether they are equal.
func (w *twins) call(what string, fn func(osCalls) string) bool {
	w.t.Helper()
	got, want := fn(w.cluster), fn(localCalls)
	if got != want {
		w.t.Errorf("%.100s:\n  cluster: %s\n  os:      %s", what, got, want)
	}
	return got == want
}

// compare checks that the trees are equal, and returns their description.
func (w *twins) compare(after string) []string {
	w.t.Helper()
	got, want := describeTree(w.cluster, w.top), describeTree(localCalls, w.top)
	if !slices.Equal(got, want) {
		only := func(a, b []string) string {
			return strings.Join(slices.DeleteFunc(slices.Clone(a), func(s string) bool { return slices.Contains(b, s) }), "\n    ")
		}
		w.t.Errorf("after %.100s:\n  cluster: %s\n  os:      %s", after, only(got, want), only(want, got))
		return nil
	}
	return want
}

func sampleTree(s osCalls, dir string) error {
	return errors.Join(
		s.MkdirAll(dir+"d/sub", 0o777), s.Mkdir(dir+"locked", 0), s.Mkdir(dir+"readonly", 0o555),
		s.WriteFile(dir+"f", []byte("file"), 0o666), s.WriteFile(dir+"d/g", nil, 0o444),
		s.WriteFile(dir+"setid", []byte("program"), 0o777|fs.ModeSetuid|fs.ModeSetgid),
		s.Symlink("f", dir+"link"), s.Symlink(dir+"d/sub", dir+"deep"), s.Symlink("none", dir+"dangling"),
		s.Symlink("f/", dir+"slashed"), s.Symlink("loop", dir+"loop"),
	)
}

var samplePaths = append(strings.Fields(`
	f f/ f/. f/x d d/ d//. d/g d/sub d/sub/.. setid link link/ slashed deep deep/ deep/../g
	dangling dangling/ dangling/x loop loop/ loop/x new new/ new/. new/../f
	locked locked/. locked/x locked/../f readonly/x`),
	"", "a\x00b", "\xff", strings.Repeat("n", 255), strings.Repeat("n", 256), strings.Repeat("./", 2048)+"f")

// pathCall is a call on one path. other is a second path for those that need it.
type pathCall struct {
	name string
	fn   func(s osCalls, name, other string) string
}

func (w *twins) pathCalls() []pathCall {
	const allBits = 0o777 | fs.ModeSetuid | fs.ModeSetgid | fs.ModeSticky
	calls := []pathCall{
		{"Stat", func(s osCalls, n, _ string) string { return describe(s.Stat(n)) }},
		{"Lstat", func(s osCalls, n, _ string) string { return describe(s.Lstat(n)) }},
		{"ReadDir", func(s osCalls, n, _ string) string { return describe(s.ReadDir(n)) }},
		{"ReadFile", func(s osCalls, n, _ string) string { return describe(s.ReadFile(n)) }},
		{"Readlink", func(s osCalls, n, _ string) string { return describe(s.Readlink(n)) }},
		{"WriteFile", func(s osCalls, n, _ string) string { return describe(s.WriteFile(n, []byte("new"), allBits)) }},
		{"Mkdir", func(s osCalls, n, _ string) string { return describe(s.Mkdir(n, allBits)) }},
		{"Chmod", func(s osCalls, n, _ string) string { return describe(s.Chmod(n, allBits&^0o023)) }},
		{"Chown", func(s osCalls, n, _ string) string { return describe(s.Chown(n, -1, w.gid)) }},
		{"Lchown", func(s osCalls, n, _ string) string { return describe(s.Lchown(n, 99, -1)) }},
		{"Chtimes", func(s osCalls, n, _ string) string { return describe(s.Chtimes(n, time.Time{}, oldTime)) }},
		{"Truncate", func(s osCalls, n, _ string) string { return describe(s.Truncate(n, 6)) }},
		{"Remove", func(s osCalls, n, _ string) string { return describe(s.Remove(n)) }},
		{"Symlink", func(s osCalls, n, o string) string { return describe(s.Symlink(path.Base(o), n)) }},
		{"Link from", func(s osCalls, n, o string) string { return describe(s.Link(n, o+"2")) }},
		{"Link to", func(s osCalls, n, o string) string { return describe(s.Link(o, n)) }},
		{"Rename from", func(s osCalls, n, o string) string { return describe(s.Rename(n, o)) }},
		{"Rename to", func(s osCalls, n, o string) string { return describe(s.Rename(o, n)) }},
		// These two consist of many system calls, and os reports whichever failed last.
		{"MkdirAll", func(s osCalls, n, _ string) string { return describe(s.MkdirAll(n, 0o775) == nil) }},
		{"RemoveAll", func(s osCalls, n, _ string) string {
			if strings.HasSuffix(n, "/") || strings.HasSuffix(n, "..") {
				return "differs on purpose"
			}
			return describe(s.RemoveAll(n) == nil)
		}},
	}
	for _, flag := range []int{
		os.O_RDONLY, os.O_RDONLY | os.O_CREATE, os.O_WRONLY | os.O_CREATE | os.O_EXCL, os.O_RDWR | os.O_TRUNC,
		os.O_RDONLY | unix.O_NOFOLLOW, os.O_RDONLY | unix.O_DIRECTORY,
	} {
		calls = append(calls, pathCall{fmt.Sprintf("OpenFile %#o", flag), func(s osCalls, n, _ string) string {
			f, err := s.OpenFile(n, flag, 0o666)
			if err != nil {
				return describe(err)
			}
			return describe(f.Stat()) + describe(f.Close())
		}})
	}
	return calls
}

// runOnSamples runs calls on the sample tree, which is rebuilt after every change.
func (w *twins) runOnSamples(calls []pathCall, names []string, other string) {
	var pristine []string
	for _, call := range calls {
		for _, name := range names {
			if pristine == nil {
				w.reset(sampleTree)
				pristine = describeTree(localCalls, w.top)
			}
			what, full := fmt.Sprintf("%s %q (%s)", call.name, name, other), name
			if name != "" {
				full = w.dir + name
			}
			if !w.call(what, func(s osCalls) string { return call.fn(s, full, w.dir+other) }) {
				pristine = nil
			} else if !slices.Equal(describeTree(localCalls, w.top), pristine) {
				w.compare(what)
				pristine = nil
			}
		}
		if pristine != nil && w.compare(call.name) == nil { // the calls that changed nothing locally
			pristine = nil
		}
	}
}

func TestOSMatchesPackageOS(t *testing.T) {
	testsize.Exhaustive(t)
	testsize.Long(t)
	eachUser(t, func(w *twins) {
		calls := w.pathCalls()
		w.runOnSamples(calls, samplePaths, "f")
		renames := slices.DeleteFunc(calls, func(c pathCall) bool { return !strings.HasPrefix(c.name, "Rename") })
		w.runOnSamples(renames, strings.Fields("f d d/ d/. d/sub d/sub/x deep deep/ readonly new new/ dangling"), "d")
	})
}

func TestOSTruncateNeedsPermissionWhileTheFileIsOpen(t *testing.T) {
	connect := newSDKCluster(t)
	noError(t, connect(client.Options{}).OS(t.Context()).Chmod("/", 0o777))
	s := connect(client.Options{Cred: client.Cred{UID: 4711, GID: 4712}}).OS(t.Context())
	f, err := s.OpenFile("/f", os.O_WRONLY|os.O_CREATE, 0o444)
	noError(t, err)
	if err := s.Truncate("/f", 1); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("truncating by name: %v, want a permission error", err)
	}
	noError(t, f.Truncate(1), f.Close())
}

func TestOSArgumentsMatchPackageOS(t *testing.T) {
	testsize.Exhaustive(t)
	testsize.Long(t)
	eachUser(t, func(w *twins) {
		var calls []pathCall
		add := func(name string, fn func(s osCalls, name string) error) {
			calls = append(calls, pathCall{name, func(s osCalls, n, _ string) string { return describe(fn(s, n)) }})
		}
		for _, target := range []string{"", "a\x00", "a//../b/", strings.Repeat("t", 1000), strings.Repeat("t", 4096)} {
			add(fmt.Sprintf("Symlink to %.9q", target), func(s osCalls, n string) error { return s.Symlink(target, n+"2") })
		}
		for _, mtime := range []time.Time{{}, time.Unix(0, 0), time.Unix(-1, 5), time.Unix(1, 999999999)} {
			add(fmt.Sprint("Chtimes ", mtime), func(s osCalls, n string) error {
				return errors.Join(s.Chtimes(n, oldTime, oldTime), s.Chtimes(n, time.Time{}, mtime))
			})
		}
		for _, mode := range []fs.FileMode{0, 0o4755, fs.ModeDir | 0o711, fs.ModeSticky | 0o777, fs.ModeSetgid | 0o644} {
			add(fmt.Sprint("Chmod ", mode), func(s osCalls, n string) error { return s.Chmod(n, mode) })
		}
		add("negative size", func(s osCalls, n string) error { return s.Truncate(n, -1) })
		add("Chown to a foreign group", func(s osCalls, n string) error { return s.Chown(n, w.uid, 98) })
		w.runOnSamples(calls, []string{"f", "d", "setid"}, "")
	})
}

func TestOSFileMatchesPackageOS(t *testing.T) {
	testsize.Exhaustive(t)
	read := func(f osFile, n int) string {
		p := make([]byte, n)
		n, err := f.Read(p)
		return describe(p[:n], err)
	}
	steps := []func(f osFile) string{
		func(f osFile) string { return f.Name() + read(f, 0) + read(f, 2) },
		func(f osFile) string { return describe(f.WriteString("abc")) },
		func(f osFile) string { return describe(f.Seek(0, io.SeekStart)) },
		func(f osFile) string { return read(f, 100) + read(f, 1) },
		func(f osFile) string { return describe(f.ReadAt(make([]byte, 100), 1)) },
		func(f osFile) string { n, err := f.ReadAt(make([]byte, 1), -1); return describe(n, err == nil) },
		func(f osFile) string { n, err := f.WriteAt([]byte("far"), 20); return describe(n, err == nil) },
		func(f osFile) string { return describe(f.Truncate(12), f.Truncate(-1), f.Sync()) },
		func(f osFile) string { return describe(f.Write([]byte("unflushed"))) },
		func(f osFile) string { return describe(f.Chmod(0o750 | fs.ModeSetuid)) },
		func(f osFile) string { return describe(f.Stat()) },
		func(f osFile) string {
			entries, err := f.ReadDir(1)
			rest, restErr := f.ReadDir(-1)
			_, endErr := f.ReadDir(1)
			if errors.Is(endErr, fs.ErrClosed) || proto.KindOf(endErr) == proto.IO && endErr != io.EOF {
				return "closed" // which os does not report as fs.ErrClosed here
			}
			return describe(len(entries), err, len(rest), restErr, endErr)
		},
		func(f osFile) string {
			if info, err := f.Stat(); err == nil && info.IsDir() {
				return "the offsets of a directory depend on the file system"
			}
			return describe(f.Seek(-2, io.SeekEnd)) + describe(f.Seek(1, io.SeekCurrent)) +
				describe(f.Seek(-100, io.SeekCurrent)) + describe(f.Seek(0, 9)) + read(f, 5)
		},
		func(f osFile) string { return describe(f.Close()) },
	}
	eachUser(t, func(w *twins) {
		for _, c := range []struct {
			name string
			flag int
		}{
			{"f", os.O_RDONLY}, {"f", os.O_WRONLY}, {"setid", os.O_RDWR}, {"link", os.O_RDWR | os.O_APPEND},
			{"new", os.O_RDWR | os.O_CREATE | os.O_SYNC}, {"d", os.O_RDONLY},
		} {
			w.reset(sampleTree)
			got, err := w.cluster.OpenFile(w.dir+c.name, c.flag, 0o666)
			want, localErr := os.OpenFile(w.dir+c.name, c.flag, 0o666)
			noError(w.t, err, localErr)
			for i, step := range slices.Concat(steps, steps) { // the second time on a closed file
				if got, want := step(got), step(want); got != want {
					w.t.Errorf("%+v, step %d:\n  cluster: %s\n  os:      %s", c, i, got, want)
				}
			}
			w.compare(fmt.Sprintf("%+v", c))
		}
	})
}

func TestRandomOSCallsMatchPackageOS(t *testing.T) {
	testsize.Exhaustive(t)
	testsize.Long(t)
	eachUser(t, func(w *twins) {
		// RemoveAll leaves different remains when it fails, and a foreign owner brings in the
		// fs.protected_hardlinks and fs.protected_regular settings of the host.
		calls := slices.DeleteFunc(w.pathCalls(), func(c pathCall) bool { return c.name == "RemoveAll" || c.name == "Lchown" })
		for seed := range uint64(4) {
			r := rand.New(rand.NewPCG(seed, 0))
			pick := func(from ...string) string { return from[r.IntN(len(from))] }
			// A symlink's target is one of these names or ".", and there is at most one "..", so no
			// path leaves the test's directory.
			name := func() string {
				return w.dir + pick("", "", "", "a/", "b/", "d/", "a/b/", "a/../") + pick("a", "b", "c", "f") +
					pick("", "", "", "", "", "", "/", "/.")
			}
			w.reset(func(s osCalls, dir string) error { return s.Mkdir(dir+"d", 0o777) })
			for step := range 400 {
				call, a, b := calls[r.IntN(len(calls))], name(), name()
				what := fmt.Sprintf("seed %d step %d: %s %s %s", seed, step, call.name, a[len(w.dir):], b[len(w.dir):])
				if !w.call(what, func(s osCalls) string { return call.fn(s, a, b) }) || step%50 == 49 && w.compare(what) == nil {
					break
				}
			}
		}
	})
}
