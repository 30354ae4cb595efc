package meta

import (
	"context"
	"math"

	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Fallocate changes what space a file has. Room is asked for and never set aside:
// others may take it before it is written to.
func (m *Master) Fallocate(ctx context.Context, req *pb.FallocateRequest) (*pb.AttrReply, error) {
	r, err := m.enterChange(ctx, req.Caller, "fallocate", wire.InodeName(req.Inode))
	if err != nil {
		return nil, err
	}
	defer r.end()
	if req.Length == 0 {
		return nil, r.Fail(proto.Invalid, "an empty range")
	}
	if req.Offset > state.MaxFileSize || req.Length > state.MaxFileSize-req.Offset {
		return nil, r.Fail(proto.FileTooBig, "")
	}
	c := &state.Fallocate{Header: m.sessions.Header(&r.Call), Inode: proto.InodeID(req.Inode), Size: req.Size}
	if req.Hole {
		c.Offset, c.Length = req.Offset, req.Length
		// Whoever else has the file open may have sent bytes behind the end of it,
		// that become part of the file with his next commit.
		c.Tail = m.sessions.IsOpenOnlyBy(r.Session, c.Inode)
	}
	r.NeedLength = true
	var result state.Result
	err = m.collector.WithReclaim(ctx, func() (err error) {
		result, err = m.change(ctx, r, c, func(st *state.State) proto.Kind {
			r.Cover(c.Inode)
			if kind := m.mayWrite(st, r, c.Inode); kind != proto.OK || req.Hole {
				return kind
			}
			return m.roomFor(st, c.Inode, req.Offset, req.Length)
		})
		return err
	})
	if err != nil {
		return nil, err
	}
	return m.changed(r, c.Inode, result.Attr), nil
}

// roomFor says whether the part of a range that the file does not hold yet can be placed. A chunk
// holds nothing past the end of the file or before its commit, and a shared one has to be copied.
func (m *Master) roomFor(st *state.State, ino proto.InodeID, offset, length uint64) proto.Kind {
	attr, kind := st.Attr(ino)
	if kind != proto.OK {
		return kind
	}
	size := m.cluster.ChunkSize
	first, end := offset/size, min(offset+length, attr.Size)
	missing := length
	kind = st.FileChunks(ino, first, math.MaxInt, func(c state.Chunk) bool {
		from := max(c.Index*size, offset)
		if from < end && c.Committed && !c.Shared() {
			missing -= min((c.Index+1)*size, end) - from
		}
		return from < end
	})
	switch capacity := m.capacity.Measure(); {
	case kind != proto.OK:
		return kind
	case missing <= capacity.FreeBytes && missing/size <= capacity.FreeChunks:
		return proto.OK
	case capacity.Degraded || m.nodes.Awaits(nil):
		return proto.TooFewReplicas
	}
	return proto.NoSpace
}
