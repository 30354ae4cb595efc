package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"sync"
	"syscall"
	"testing"
	"testing/fstest"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

func TestFSPassesFSTest(t *testing.T) {
	connect := newSDKCluster(t)
	o := connect(client.Options{}).OS(t.Context())
	noError(t,
		o.MkdirAll("top/a/b", 0o777), o.Mkdir("top/empty", 0o777), o.WriteFile("top/zero", nil, 0o666),
		o.WriteFile("top/a/b/file", []byte("content"), 0o666), o.Link("top/a/b/file", "top/hard"),
		o.Symlink("a/b/file", "top/link"), o.Symlink("/top/hard", "top/a/absolute"),
	)
	for name, opts := range map[string]client.Options{"leases": {}, "no leases": {NoLeases: true}} {
		t.Run(name, func(t *testing.T) {
			noError(t, fstest.TestFS(connect(opts).FS(t.Context()), "top/a/b/file", "top/link", "top/empty"))
		})
	}
	noError(t, fstest.TestFS(o.DirFS("top"), "a/b/file", "a/absolute", "zero"))
}

func TestFSErrorsNameTheRelativePath(t *testing.T) {
	o := newSDKCluster(t)(client.Options{}).OS(t.Context())
	noError(t, o.Mkdir("top", 0o777))
	for name, want := range map[string]error{"none": fs.ErrNotExist, "../top": fs.ErrInvalid, "/": fs.ErrInvalid, "": fs.ErrInvalid} {
		f, err := o.DirFS("top").Open(name)
		if e, ok := err.(*fs.PathError); f != nil || !ok || e.Path != name || !errors.Is(err, want) {
			t.Errorf("Open(%q) = %v, %v; want %v", name, f, err, want)
		}
	}
	if _, err := fs.Stat(o.DirFS(""), "top"); !errors.Is(err, fs.ErrInvalid) {
		t.Errorf("an empty directory name must not mean the root: %v", err)
	}
}

func TestFSServesRangesAcrossChunks(t *testing.T) {
	c := newSDKCluster(t)(client.Options{})
	data := bytes.Repeat([]byte("0123456"), proto.MinChunkSize/3)
	noError(t, c.OS(t.Context()).WriteFile("big", data, 0o666))
	if got, err := fs.ReadFile(c.FS(t.Context()), "big"); err != nil || !bytes.Equal(got, data) {
		t.Errorf("read %d of %d bytes: %v", len(got), len(data), err)
	}
	request, reply := httptest.NewRequest("GET", "/big", nil), httptest.NewRecorder()
	const from, to = proto.MinChunkSize - 5, proto.MinChunkSize + 5
	request.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", from, to-1))
	http.FileServerFS(c.FS(t.Context())).ServeHTTP(reply, request)
	if reply.Code != http.StatusPartialContent || !bytes.Equal(reply.Body.Bytes(), data[from:to]) {
		t.Errorf("status %d, body %.50q", reply.Code, reply.Body)
	}
}

func TestOSReadsDirectoriesOfManyPages(t *testing.T) {
	connect := newSDKCluster(t)
	writer := connect(client.Options{NamesBehind: true})
	const n = 300 // more than a first page
	for i := range n {
		noError(t, writer.OS(t.Context()).Symlink("x", fmt.Sprintf("%03d", i)))
	}
	entries, err := connect(client.Options{}).OS(t.Context()).ReadDir("/")
	if err != nil || len(entries) != n {
		t.Fatalf("%d entries, %v", len(entries), err)
	}
	for i, e := range entries {
		if info, err := e.Info(); err != nil || info.Name() != fmt.Sprintf("%03d", i) || info.Size() != 1 {
			t.Fatalf("entry %d: %v, %v", i, info, err)
		}
	}
}

func TestOSReadFileDuringAtomicReplacement(t *testing.T) {
	connect := newSDKCluster(t)
	writer := connect(client.Options{NoLeases: true}).OS(t.Context())
	reader := connect(client.Options{NoLeases: true}).OS(t.Context())
	noError(t, writer.WriteFile("config", []byte("whole"), 0o666))
	ctx, done := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer done()
	wg.Go(func() {
		for ctx.Err() == nil {
			if got, err := reader.ReadFile("config"); err != nil || string(got) != "whole" {
				t.Errorf("read %q, %v", got, err)
				return
			}
		}
	})
	for range 100 {
		noError(t, writer.WriteFile("next", []byte("whole"), 0o666), writer.Rename("next", "config"))
	}
}

func TestOSFollowsItsContext(t *testing.T) {
	c := newSDKCluster(t)(client.Options{})
	ctx, cancel := context.WithCancel(t.Context())
	f, err := c.OS(ctx).Create("file")
	noError(t, err)
	_, err = f.WriteString("kept")
	noError(t, err)
	cancel()
	_, writeErr := f.WriteString(" refused")
	expired, stop := context.WithDeadline(t.Context(), time.Unix(0, 0))
	defer stop()
	for err, want := range map[error]error{
		writeErr:                     context.Canceled,
		c.OS(ctx).Remove("file"):     context.Canceled,
		c.OS(expired).Remove("file"): context.DeadlineExceeded,
	} {
		if !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
	noError(t, f.Close())
	if got, err := c.OS(t.Context()).ReadFile("file"); err != nil || string(got) != "kept" {
		t.Errorf("read %q, %v", got, err)
	}
}

func TestOSDifferencesFromPackageOS(t *testing.T) {
	testsize.Exhaustive(t)
	c := newSDKCluster(t)(client.Options{})
	o := c.OS(t.Context())
	_, err := c.Mknod(t.Context(), client.Cred{}, c.Root(), "fifo", syscall.S_IFIFO|0o666, 0)
	noError(t, err, o.MkdirAll("a/b", 0o777), o.Symlink("a", "link"))
	if info, err := o.Stat("fifo"); err != nil || info.Mode().Type() != fs.ModeNamedPipe {
		t.Errorf("Stat of a FIFO: %v, %v", info, err)
	}
	if _, err := o.Open("fifo"); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("Open of a FIFO: %v", err)
	}
	for _, name := range []string{"/", ".", "a/b/..", "link/"} {
		if o.RemoveAll(name) == nil {
			t.Errorf("RemoveAll(%q) succeeded", name)
		}
	}
	_, err = o.Stat("../link/b") // ".." of the root is the root
	noError(t, err)
}

func TestClientErrorsMatchStandardErrors(t *testing.T) {
	connect := newSDKCluster(t)
	c, ctx := connect(client.Options{}), t.Context()
	stranger := connect(client.Options{Cred: client.Cred{UID: 4711, GID: 4711}})
	noError(t, c.MkdirAll(ctx, "/private/sub", 0o700))
	closed, err := c.Create(ctx, "/file")
	noError(t, err, closed.Close())
	of := func(_ any, err error) error { return err }
	for _, e := range []struct {
		err, want error
		kind      proto.Kind
	}{
		{of(c.Open(ctx, "/none")), fs.ErrNotExist, proto.NotFound},
		{c.Upload(ctx, t.TempDir()+"/none", "/copy", client.TransferOptions{}), fs.ErrNotExist, proto.NotFound},
		{of(c.OpenFile(ctx, "/file", os.O_CREATE|os.O_EXCL, 0)), fs.ErrExist, proto.Exists},
		{c.Remove(ctx, "/private"), syscall.ENOTEMPTY, proto.NotEmpty},
		{of(stranger.List(ctx, "/private")), fs.ErrPermission, proto.Access},
		{of(c.Stat(ctx, "/file/x")), syscall.ENOTDIR, proto.NotDir},
		{c.RemoveAll(ctx, "/private/."), fs.ErrInvalid, proto.Invalid},
		{of(closed.Read(make([]byte, 1))), fs.ErrClosed, proto.BadHandle},
		{of(closed.Write([]byte("x"))), fs.ErrClosed, proto.BadHandle},
		{of(closed.Seek(0, io.SeekStart)), fs.ErrClosed, proto.BadHandle},
		{closed.Close(), fs.ErrClosed, proto.BadHandle},
	} {
		if p, ok := e.err.(*proto.Error); !ok || p.Kind != e.kind || !errors.Is(e.err, e.kind) || !errors.Is(e.err, e.want) {
			t.Errorf("%#v: want a *proto.Error of kind %v that matches %v", e.err, e.kind, e.want)
		}
	}
}

func TestOSAfterClientClose(t *testing.T) {
	c := newSDKCluster(t)(client.Options{})
	o := c.OS(t.Context())
	dir, err := o.Open("/")
	noError(t, err)
	f, err := o.Create("file")
	noError(t, err, c.Close())
	_, statErr := o.Stat("file")
	_, listErr := dir.ReadDir(-1)
	_, writeErr := f.WriteString("late")
	for i, err := range []error{statErr, listErr, writeErr, f.Close()} {
		if !errors.Is(err, fs.ErrClosed) {
			t.Errorf("call %d: %v", i, err)
		}
	}
	noError(t, dir.Close())
}

func TestChmodAfterBufferedWriteKeepsSetIDBits(t *testing.T) {
	connect := newSDKCluster(t)
	noError(t, connect(client.Options{}).OS(t.Context()).Chmod("/", 0o777))
	for name, opts := range map[string]client.Options{"leases": {}, "none": {NoLeases: true}, "write-back": {NamesBehind: true}} {
		opts.Cred = client.Cred{UID: 4711, GID: 4711}
		o := connect(opts).OS(t.Context())
		f, err := o.Create(name)
		noError(t, err)
		_, err = f.WriteString("program")
		const mode = 0o755 | fs.ModeSetuid | fs.ModeSetgid
		noError(t, err, o.Chmod(name, mode), f.Sync(), f.Close())
		if info, err := o.Stat(name); err != nil || info.Mode() != mode {
			t.Errorf("%v, %v; want mode %v", info, err, mode)
		}
	}
}
