// Package client is the Go SDK of DistriFS. It reads and writes a cluster's files directly, without
// a mount, on Linux and macOS.
//
// # Connecting
//
// [Dial] opens a session with the master. A program needs one [Client] per cluster, and must close
// it.
//
//	c, err := client.Dial(ctx, "master:9420", client.Options{})
//	if err != nil {
//		return err
//	}
//	defer c.Close()
//
// # Reading and writing
//
// [Client.OS] offers the file functions of package os, with the same names and signatures.
// [Client.FS] is an io/fs view for fs.WalkDir, http.FileServerFS or template.ParseFS.
//
//	files := c.OS(ctx)
//	err = files.WriteFile("/notes/hello.txt", []byte("hello"), 0o666)
//	data, err := files.ReadFile("/notes/hello.txt")
//	names, err := fs.Glob(c.FS(ctx), "notes/*.txt")
//
// Both are built on the methods of [Client] and [File], which take a context for each call and also
// cover transfers ([Client.Upload]), locks, holes and extended attributes. Methods that take a
// [Cred] and an inode number are the interface of the FUSE mount; most programs do not need them.
//
// Paths start at the cluster's root, or at [Options.Subfolder]. There is no working directory.
//
// # Durability
//
// A write returns when the data is in the client's buffer. Closing the file waits until every
// replica has the data, and Sync waits until it is on their stable storage. A failed write is
// reported by a later Write, Sync or Close, so check all three. [Client.Sync] and [Client.Close]
// sync everything that the client has written, including closed files.
//
// Creating, renaming and removing are durable when they return, unless [Options.NamesBehind] is set.
//
// # Errors
//
// Use errors.Is. Errors match fs.ErrNotExist, fs.ErrExist, fs.ErrPermission, fs.ErrInvalid,
// fs.ErrClosed, the context errors and errnos such as syscall.ENOSPC. [OS] and [Client.FS] return
// *fs.PathError or *os.LinkError. Client and File return a *[proto.Error] or a bare [proto.Kind].
// [proto.KindOf] classifies any of them, and tells apart the cluster failures that all match
// syscall.EIO. The end of a file is plain io.EOF. The errors of a File name the path with which it
// was opened, or else its inode.
//
// While servers are unreachable, a call retries for [Options.IOTimeout] or until its context ends.
// A change that fails this way may or may not have been applied, but is never applied twice.
//
// # Credentials
//
// Path-based calls act with the user, groups and current umask of the process, or as
// [Options.Cred]. The master checks permissions against those ids and takes the client's word for
// them. A secure cluster admits only clients with [Options.Credentials], and may limit them to an
// export.
//
// # Concurrency
//
// Clients and files are safe for concurrent use. A read sees every write that has completed on any
// client or mount, because clients cache only under leases that the master recalls. A process that
// is killed or suspended while it holds leases delays other clients until they expire. Short-lived
// programs can avoid that with [Options.NoLeases], and then see what was closed before they open.
package client
