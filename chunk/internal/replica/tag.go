package replica

import (
	"context"
	"os"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/internal/clonetag"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

type tagKey struct{}

// WithTag returns a context in which every kind of copy gives the new replica a clone's tag, before
// the replica gets its name.
func WithTag(ctx context.Context, tag clonetag.Tag) context.Context {
	return context.WithValue(ctx, tagKey{}, tag)
}

// chooseCopyFormat is chooseFormat for a copy, and writes the tag of ctx if it has one.
func (r *Replica) chooseCopyFormat(ctx context.Context, length int64) error {
	tag, _ := ctx.Value(tagKey{}).(clonetag.Tag)
	if tag.IsZero() {
		return r.chooseFormat(length)
	}
	if err := r.chooseFormat(notCompact); err != nil {
		return err
	}
	r.flags |= chunkfile.FlagTagged
	return r.writeTag(tag)
}

func (r *Replica) writeTag(tag clonetag.Tag) error {
	if _, err := r.file.WriteAt(chunkfile.EncodeTag(tag), r.layout().TagAt()); err != nil {
		return r.volume.Failed("write tag of", r.subject(), err)
	}
	copy(r.tag[:], chunkfile.EncodeTag(tag))
	return nil
}

// SetTag durably tags a replica that was not made by a copy, such as a new shard.
func (s *Set) SetTag(id proto.ChunkID, v proto.Version, tag clonetag.Tag) error {
	r, err := s.lockForWrite("tag", id, v, false)
	if err != nil {
		return err
	}
	if err = r.serves("tag", v); err == nil {
		err = r.modify(func() error { return r.addTag(tag) })
	}
	if r.wunlock(); err != nil {
		return err
	}
	return r.Sync(v)
}

// addTag needs mu for writing, an open file, and a dirty interval.
func (r *Replica) addTag(tag clonetag.Tag) error {
	if err := r.expandFor(notCompact); err != nil {
		return err
	}
	if err := r.writeFooter(r.flags | chunkfile.FlagTagged); err != nil {
		return err
	}
	if err := r.syncFooter(); err != nil {
		return err
	}
	return r.writeTag(tag)
}

// Tag reads the tag of a replica, which may be nil. It reads nothing unless the replica has one.
func (r *Replica) Tag() (clonetag.Tag, error) {
	if r == nil {
		return clonetag.Tag{}, nil
	}
	r = r.rlock()
	defer r.mu.RUnlock()
	if r.exists("read tag") != nil || r.flags&chunkfile.FlagTagged == 0 {
		return clonetag.Tag{}, nil
	}
	file, err := r.openRaw(os.O_RDONLY)
	if err != nil {
		return clonetag.Tag{}, err
	}
	defer file.Close() // it is only read
	return r.readTag(file)
}

// readTag needs mu.
func (r *Replica) readTag(file disk.File) (clonetag.Tag, error) {
	if r.flags&chunkfile.FlagTagged == 0 {
		return clonetag.Tag{}, nil
	}
	raw := make([]byte, chunkfile.TagSize)
	if n, err := file.ReadAt(raw, r.layout().TagAt()); n < len(raw) {
		return clonetag.Tag{}, r.volume.Failed("read tag of", r.subject(), err)
	}
	return chunkfile.DecodeTag(raw), nil
}
