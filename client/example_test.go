package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"net/http"
	"net/http/httptest"
	"os"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// dialExample stands in for client.Dial. It connects to a new cluster inside this process.
func dialExample() (c *client.Client, stop func()) {
	run := new(exampleRun)
	c, err := dialSDKCluster(startSDKCluster(run), client.Options{})
	if err != nil {
		log.Fatal(err)
	}
	return c, func() {
		defer run.end()
		if err := c.Close(); err != nil {
			log.Fatal(err)
		}
	}
}

func Example() {
	c, stop := dialExample() // in a program: client.Dial(ctx, "master:9420", client.Options{})
	defer stop()

	files := c.OS(context.Background())
	if err := files.MkdirAll("/notes", 0o777); err != nil {
		log.Fatal(err)
	}
	if err := files.WriteFile("/notes/hello.txt", []byte("hello, cluster"), 0o666); err != nil {
		log.Fatal(err)
	}
	data, err := files.ReadFile("/notes/hello.txt")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(data))
	// Output: hello, cluster
}

// Errors match those of io/fs. proto.KindOf tells finer kinds apart.
func Example_errors() {
	c, stop := dialExample()
	defer stop()

	_, err := c.OS(context.Background()).Open("/missing")
	fmt.Println(err)
	fmt.Println(errors.Is(err, fs.ErrNotExist), proto.KindOf(err) == proto.NotFound)
	// Output:
	// open /missing: no such file or directory
	// true true
}

// To replace a file so that a crash leaves either the old or the new contents, write and sync a
// temporary file, and rename it.
func ExampleOS_Rename() {
	c, stop := dialExample()
	defer stop()
	files := c.OS(context.Background())

	f, err := files.OpenFile("/config.tmp", os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		log.Fatal(err)
	}
	_, err = f.WriteString("version = 2\n")
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		log.Fatal(err)
	}
	if err := files.Rename("/config.tmp", "/config"); err != nil {
		log.Fatal(err)
	}

	info, err := files.Stat("/config")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(info.Name(), info.Mode(), info.Size())
	// Output: config -rw------- 12
}

func ExampleClient_FS() {
	c, stop := dialExample()
	defer stop()
	ctx := context.Background()
	files := c.OS(ctx)
	if err := errors.Join(
		files.MkdirAll("/logs/old", 0o777),
		files.WriteFile("/logs/today.log", nil, 0o666),
		files.Symlink("today.log", "/logs/latest"),
	); err != nil {
		log.Fatal(err)
	}

	err := fs.WalkDir(c.FS(ctx), "logs", func(name string, e fs.DirEntry, err error) error {
		if err == nil {
			fmt.Println(e.Type().String()[:1], name)
		}
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// d logs
	// L logs/latest
	// d logs/old
	// - logs/today.log
}

// A handler serves a directory over HTTP. With the request's context, reads stop when the HTTP
// client goes away.
func ExampleOS_DirFS() {
	c, stop := dialExample()
	defer stop()
	files := c.OS(context.Background())
	if err := errors.Join(files.Mkdir("/www", 0o777), files.WriteFile("/www/abc.txt", []byte("abcdef"), 0o666)); err != nil {
		log.Fatal(err)
	}

	handler := func(w http.ResponseWriter, r *http.Request) {
		http.FileServerFS(c.OS(r.Context()).DirFS("/www")).ServeHTTP(w, r)
	}

	request, reply := httptest.NewRequest("GET", "/abc.txt", nil), httptest.NewRecorder()
	request.Header.Set("Range", "bytes=2-4")
	handler(reply, request)
	fmt.Println(reply.Code, reply.Body)
	// Output: 206 cde
}

// The methods of Client and File take a context for each call.
func ExampleClient_Create() {
	c, stop := dialExample()
	defer stop()
	ctx := context.Background()

	f, err := c.Create(ctx, "/sparse")
	if err != nil {
		log.Fatal(err)
	}
	if _, err := f.WriteAtContext(ctx, []byte("end"), 1<<30); err != nil {
		log.Fatal(err)
	}
	if err := f.Sync(ctx); err != nil {
		log.Fatal(err)
	}
	tail, err := io.ReadAll(io.NewSectionReader(f, 1<<30-2, 100))
	if err := errors.Join(err, f.Close()); err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%q\n", tail)
	// Output: "\x00\x00end"
}
