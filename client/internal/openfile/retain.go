package openfile

import (
	"context"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/datacache"
	"github.com/distrifs/distrifs/proto/pb"
)

// The kernel drops all pages of a file when its modification time changes. So the client keeps its
// own copy of a file that is read again after other clients have changed it. After each recall it
// asks the master which bytes were modified, and drops only those.

const retainedShare = 2 // retained data may take this fraction of Config.ReadBuffer

// retention decides when a file's data is retained. It is guarded by Inode.mu.
type retention struct {
	readEnd  int64 // of all reads since the last write
	staleEnd int64 // readEnd when another client last changed the file
	copy     *retained

	// See working.go.
	working  *workingCopy
	closedAs uint64 // the change counter that working was closed with, until the next open
	read     bool   // without O_DIRECT
	updated  bool   // the file is both read and written
}

// retained is the copy of one file.
type retained struct {
	data *datacache.File

	// Guarded by the token. The data is current under this lease and content version.
	validating token
	lease      fstypes.Lease
	content    uint64
	version    *pb.DataVersion
	epoch      datacache.Epoch
	supported  bool
}

func (r *retention) changedByOthers() {
	r.staleEnd = r.readEnd
	r.dropWorking()
}

// changedHere forgets the reads too, so that a client that reads and writes by turns retains nothing.
func (r *retention) changedHere() {
	r.drop()
	r.readEnd = 0
}

// drop ends the retention, until the next change by another client.
func (r *retention) drop() {
	if r.staleEnd = 0; r.copy != nil {
		r.copy.data.Close()
		r.copy = nil
	}
}

// noteRead returns the copy to use for a read, or nil. A program that only follows the end of the
// file gets none. i.mu is held.
func (i *Inode) noteRead(off int64, n int) *retained {
	r, end := &i.retention, off+int64(n)
	if n == 0 {
		return nil
	}
	if r.copy == nil && end <= r.staleEnd && !i.isDirty() {
		r.copy = &retained{data: i.table.retained.Open(), validating: newToken(), version: &pb.DataVersion{}}
	}
	r.readEnd = max(r.readEnd, end)
	return r.copy
}

// readRetaining fills p from the copy as far as it can, and the rest with load. r may be nil. The read
// began at this content version.
func (i *Inode) readRetaining(ctx context.Context, r *retained, content uint64, p []byte, off int64, load func([]byte, int64) error) error {
	if r == nil {
		return load(p, off)
	}
	lease := i.Cache.Lease(i.id)
	epoch, ok := i.validate(ctx, r, lease, content)
	if !ok {
		return load(p, off)
	}
	n := r.data.Read(epoch, p, off)
	if p, off = p[n:], off+int64(n); len(p) == 0 {
		return nil
	}
	if err := load(p, off); err != nil {
		return err
	}
	if i.unchanged(lease, content) {
		r.data.Put(epoch, p, off)
	}
	return nil
}

// unchanged reports whether nobody can have modified the file since it had this lease and content.
func (i *Inode) unchanged(lease fstypes.Lease, content uint64) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.content == content && i.lease == lease && i.Cache.Lease(i.id) == lease
}

// validate makes the copy current. If it fails, the read does without.
func (i *Inode) validate(ctx context.Context, r *retained, lease fstypes.Lease, content uint64) (_ datacache.Epoch, ok bool) {
	if lease == nil || r.validating.acquire(ctx, "read") != nil {
		return 0, false
	}
	defer r.validating.release()
	if r.lease == lease && r.content == content {
		return r.epoch, r.supported
	}
	if !i.unchanged(lease, content) { // a later read may have validated it already
		return 0, false
	}
	stamp := i.Chunks.Stamp()
	changes, chunk, err := i.Session.DataChanges(ctx, i.id, r.version)
	if err != nil {
		return 0, false
	}
	if chunk != nil {
		i.Chunks.Fill(stamp, i.id, chunk.Index, chunkmap.FromWire(chunk))
	}
	r.epoch = r.data.Invalidate(func(start, end uint64) bool {
		for _, m := range changes.GetModified() {
			if m.Start < end && start < m.End {
				return true
			}
		}
		return !changes.GetKnown()
	})
	r.lease, r.content, r.supported = lease, content, changes.GetVersion() != nil
	if r.supported {
		r.version = changes.Version
	}
	return r.epoch, r.supported
}
