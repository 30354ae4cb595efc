package scale

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"runtime/debug"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/internal/disk"
	//lint:ignore SA1019 nothing else outside meta can make millions of files in seconds
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/meta/wal"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/cluster"
)

func init() { cluster.Register("populate", populate) }

// populate adds the files of a layout to the directory of a stopped master, which has the volume and
// the chunkservers. Its arguments are the directory and the number of files. It runs as a job, so that
// its memory is free again when the masters start.
func populate(args []string) error {
	debug.SetGCPercent(25)
	dir := args[0]
	files, err := strconv.Atoi(args[1])
	if err != nil {
		return err
	}
	return rewrite(dir, func(b *builder) error { return b.addFiles(layout{files, len(b.Nodes())}) })
}

// rewrite changes the state in the directory of a stopped master.
func rewrite(dir string, change func(*builder) error) error {
	b := &builder{State: state.New(), dirs: map[string]proto.InodeID{"/": proto.RootInode}}
	if err := wal.Replay(wal.Options{FS: disk.OS, Dir: dir, Replicated: true}, b); err != nil {
		return err
	}
	if err := change(b); err != nil {
		return err
	}
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	snapshot := b.State.Snapshot()
	defer snapshot.Release()
	return wal.Create(disk.OS, dir, b.Applied(), snapshot)
}

// builder is a wal.Machine that is changed without a log after its replay.
type builder struct {
	*state.State
	header state.Header
	dirs   map[string]proto.InodeID // down to the sets
	err    error                    // the first
}

func (b *builder) Apply(record wal.Record) any {
	command, err := state.Decode(state.Op(record.Op), record.Data)
	if err != nil {
		return err
	}
	return b.State.Apply(record.Index, command)
}

func (b *builder) Snapshot() (wal.Snapshot, error) { return nil, errors.ErrUnsupported }

func (b *builder) Restore(r io.Reader) error {
	loaded, err := state.Load(r)
	if err == nil {
		b.State = loaded
	}
	return err
}

func (b *builder) do(c state.Command) state.Result {
	r := b.State.Apply(0, c)
	if r.Kind != proto.OK && b.err == nil {
		b.err = fmt.Errorf("%+v: %w", c, r.Kind)
	}
	return r
}

func (b *builder) mkdir(parent proto.InodeID, name string) proto.InodeID {
	return b.do(&state.Make{Header: b.header, Parent: parent, Name: []byte(name), Mode: unix.S_IFDIR | 0o755}).Inode
}

func (b *builder) mkdirAll(name string) proto.InodeID {
	if b.dirs[name] == 0 {
		b.dirs[name] = b.mkdir(b.mkdirAll(path.Dir(name)), path.Base(name))
	}
	return b.dirs[name]
}

// addFiles applies what a client's create, write and close would log.
func (b *builder) addFiles(l layout) error {
	b.header.Cred = state.Cred{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())}
	b.header.Now.Sec = time.Now().Unix()
	root, kind := b.Lookup(proto.RootInode, []byte(path.Base(volume)), b.header.Cred)
	if kind != proto.OK {
		return fmt.Errorf("look up %s: %w", volume, kind)
	}
	b.dirs[volume] = root.Inode
	create := &state.Make{Mode: unix.S_IFREG | 0o644, Chain: make([]proto.NodeID, replicas)}
	commit := &state.Commit{Size: fileSize, Chunks: make([]proto.ChunkID, 1), Exact: true, Written: blockset.Of(blockset.Covering(0, fileSize))}
	for file := range l.files {
		create.Name = l.appendName(create.Name[:0], file)
		if name, first := l.dir(file); file == l.files-1 {
			create.Parent, create.Name = proto.RootInode, []byte(path.Base(looseFile))
		} else if first {
			create.Parent = b.mkdir(b.mkdirAll(l.set(file)), name)
		}
		for i, server := range l.chain(file) {
			create.Chain[i] = nodeOf(server)
		}
		b.header.Now.Nsec = uint32(file % 1e8)
		create.Header = b.header
		made := b.do(create)
		b.header.Now.Nsec += 1e6
		commit.Header, commit.Mtime, commit.Inode, commit.Chunks[0] = b.header, b.header.Now, made.Inode, l.chunk(file)
		if b.do(commit); b.err != nil { // also if the chunk has another id than the layout says
			return b.err
		}
	}
	return nil
}
