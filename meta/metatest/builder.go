package metatest

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"syscall"
	"time"

	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/wal"
	"github.com/distrifs/distrifs/proto"
)

// Rewrite changes the state in the directory of a stopped master. It fails with the first change
// that did.
func Rewrite(dir string, change func(*Builder)) error {
	m := &machine{state.New()}
	if err := wal.Replay(wal.Options{FS: disk.OS, Dir: dir, Replicated: true}, m); err != nil {
		return err
	}
	b := &Builder{state: m.State}
	b.header.Cred = state.Cred{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())}
	b.header.Now.Sec = time.Now().Unix()
	change(b)
	if b.err != nil {
		return b.err
	}
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	snapshot := b.state.Snapshot()
	defer snapshot.Release()
	return wal.Create(disk.OS, dir, b.state.Applied(), snapshot)
}

// machine replays a log.
type machine struct{ *state.State }

func (m *machine) Apply(record wal.Record) any {
	command, err := state.Decode(state.Op(record.Op), record.Data)
	if err != nil {
		return err
	}
	return m.State.Apply(record.Index, command)
}

func (m *machine) Snapshot() (wal.Snapshot, error) { return nil, errors.ErrUnsupported }

func (m *machine) Restore(r io.Reader) (err error) {
	m.State, err = state.Load(r)
	return err
}

// Builder makes changes as the user of this process.
type Builder struct {
	state  *state.State
	header state.Header
	err    error // the first
}

func (b *Builder) do(c state.Command) state.Result {
	r := b.state.Apply(0, c)
	if r.Kind != proto.OK && b.err == nil {
		b.err = fmt.Errorf("%+v: %w", c, r.Kind)
	}
	return r
}

// Chunkservers counts those that have registered.
func (b *Builder) Chunkservers() int { return len(b.state.Nodes()) }

// SkipSlots leaves only so many slots in each table.
func (b *Builder) SkipSlots(left uint32) { b.state.SkipSlots(left) }

// RequireComparison treats all chunks as written by 0.3.0, whose replicas may differ unnoticed. The
// background comparison has just rested, so it does not begin at once.
func (b *Builder) RequireComparison() {
	b.do(&state.SetComparison{Due: true, Finished: b.header.Now})
}

// MkdirAll returns the directory at an absolute path, and makes those that are missing.
func (b *Builder) MkdirAll(name string) proto.InodeID {
	if name == "/" {
		return proto.RootInode
	}
	parent, base := b.MkdirAll(path.Dir(name)), []byte(path.Base(name))
	if attr, kind := b.state.Lookup(parent, base, b.header.Cred); kind == proto.OK {
		return attr.Inode
	}
	return b.do(&state.Make{Header: b.header, Parent: parent, Name: base, Mode: syscall.S_IFDIR | 0o755}).Inode
}

// WriteFile applies what a client's create, write and close would log. It fails unless the file's
// only chunk gets the given id.
func (b *Builder) WriteFile(parent proto.InodeID, name []byte, size uint64, chunk proto.ChunkID, chain []proto.NodeID) {
	b.header.Now.Nsec = (b.header.Now.Nsec + 1) % 1e8
	made := b.do(&state.Make{Header: b.header, Parent: parent, Name: name, Mode: syscall.S_IFREG | 0o644, Chain: chain})
	later := b.header
	later.Now.Nsec += 1e6
	b.do(&state.Commit{
		Header: later, Mtime: later.Now, Inode: made.Inode, Size: size, Chunks: []proto.ChunkID{chunk},
		Exact: true, Written: blockset.Of(blockset.Covering(0, size)),
	})
}
