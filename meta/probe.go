package meta

import (
	"context"
	"errors"
	"math"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Probe gives this module's client tests what no RPC offers: it reads a master's state without
// recalling leases, and starts at once what the master would otherwise do in its own time. Its
// methods fail unless the master leads.
type Probe struct{ Master *Master }

// InodeState is the master's view of an inode.
type InodeState struct {
	Opens  int          // by all sessions
	Lease  pb.LeaseMode // the strongest that a session holds
	Chunks []*pb.ChunkLocation
}

// Inode describes an inode. One that does not exist has no chunks.
func (p Probe) Inode(ino proto.InodeID) (s InodeState, err error) {
	err = inTerm(p.Master, func(t *term) error {
		s.Opens, s.Lease = t.sessions.OpenCount(ino), pb.LeaseMode(t.leases.Strongest(ino))
		for _, c := range t.chunksOf(ino) {
			s.Chunks = append(s.Chunks, t.chains.Locate(c))
		}
		return nil
	})
	return s, err
}

// Expire ends a session as if it had timed out.
func (p Probe) Expire(id proto.SessionID) error {
	return inTerm(p.Master, func(t *term) error {
		if s := t.sessions.Find(id); s != nil && !t.endSession(s, endReason{text: "silent"}) {
			return errors.New("the end of the session could not be logged")
		}
		return nil
	})
}

// RaiseVersions gives each committed chunk of a file a new version, as a repair does.
func (p Probe) RaiseVersions(ctx context.Context, ino proto.InodeID) error {
	return p.eachChunk(ctx, ino, func(t *term, c state.Chunk) error {
		if !c.Committed { // it may have no replica yet
			return nil
		}
		return t.chains.Fence(ctx, c)
	})
}

// Seal recalls the leases on a file and seals its chunks, which is the first step of encoding.
func (p Probe) Seal(ctx context.Context, ino proto.InodeID) error {
	return inTerm(p.Master, func(t *term) error {
		release, err := t.leases.Revoke(ctx, "seal a chunk of", ino)
		if err != nil {
			return err
		}
		defer release()
		return p.eachChunk(ctx, ino, func(t *term, c state.Chunk) (err error) {
			if c.Committed && !c.Shared() {
				_, err = t.chains.Seal(ctx, c, func() error { return nil })
			}
			return err
		})
	})
}

// DropUncommitted frees the chunks of a file that were assigned but not committed.
func (p Probe) DropUncommitted(ctx context.Context, ino proto.InodeID) error {
	return p.eachChunk(ctx, ino, func(t *term, c state.Chunk) (err error) {
		if !c.Committed {
			_, err = t.store.Propose(&state.DropAssigned{Inode: ino, Chunks: []proto.ChunkID{c.ID}})
		}
		return err
	})
}

// eachChunk calls fn for each chunk of a file, with the chunk's lock held.
func (p Probe) eachChunk(ctx context.Context, ino proto.InodeID, fn func(*term, state.Chunk) error) error {
	return inTerm(p.Master, func(t *term) error {
		for _, listed := range t.chunksOf(ino) {
			unlock, err := t.chunkLocks.Lock(ctx, listed.ID)
			if err != nil {
				return err
			}
			if c, live := t.store.Chunk(listed.ID); live {
				err = fn(t, c)
			}
			unlock()
			if err != nil {
				return err
			}
		}
		return nil
	})
}

func (t *term) chunksOf(ino proto.InodeID) (chunks []state.Chunk) {
	t.store.Read(func(st *state.State) {
		st.FileChunks(ino, 0, math.MaxInt, func(c state.Chunk) bool {
			chunks = append(chunks, c)
			return true
		})
	})
	return chunks
}

// Operate serves the RPC of that name without a connection, so that no hook counts it.
func (p Probe) Operate(ctx context.Context, req *pb.OperateRequest) error {
	_, err := rpcs[pb.Master_Operate_FullMethodName].call.serve(ctx, p.Master, req)
	return err
}
