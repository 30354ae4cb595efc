package meta

import (
	"context"
	"fmt"
	"path"
	"strings"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// maxNamedLinks bounds the list in an error message.
const maxNamedLinks = 5

// export makes the directory at an absolute path the root of a volume, unless it is one.
func (t *term) export(ctx context.Context, dir string) (root proto.InodeID, volume uint32, err error) {
	call := &session.Call{Op: "export", Subject: fmt.Sprintf("%q", dir)}
	v, _, err := t.ensureVolume(ctx, call, proto.RootInode, dir)
	return v.Root, v.ID, err
}

// ensureVolume is export for a path below top. made is false if it was a volume before.
func (t *term) ensureVolume(ctx context.Context, call *session.Call, top proto.InodeID, dir string) (v state.Volume, made bool, err error) {
	attr, err := t.findDirectory(ctx, call, top, dir)
	if err != nil {
		return v, false, err
	}
	var locked bool
	t.store.Read(func(st *state.State) {
		v, _ = st.VolumeOf(attr.Inode)
		locked = call.IsLockedOut(st, attr.Inode)
	})
	switch {
	case v.Root == attr.Inode:
		return v, false, nil
	case locked: // the lock's holder may have to link across the new boundary
		return v, false, call.Fail(proto.ReadOnly, "it cannot become a volume inside a mirror's target, or during a restore; for a mirror, make it one at the source")
	}
	c := &state.MakeVolume{Directory: attr.Inode, IfEmpty: attr.Size == 0}
	result, err := t.makeVolume(ctx, c)
	if result.Kind == proto.NotEmpty {
		c.IfEmpty = false
		result, err = t.makeVolume(ctx, c)
	}
	switch result.Kind {
	case proto.CrossDevice:
		return v, false, call.Fail(result.Kind, t.describeLinks(attr.Inode))
	case proto.TooBig:
		return v, false, call.Fail(result.Kind, fmt.Sprintf("it holds more than %d files; make its subdirectories volumes instead", state.MaxVolumeInodes))
	}
	t.store.Read(func(st *state.State) { v, _ = st.Volume(result.Attr.Volume) })
	return v, err == nil, call.Wrap(err)
}

// makeVolume recalls the leases first, because clients decide by cached volume ids whether a link
// or rename can be written back later.
func (t *term) makeVolume(ctx context.Context, c *state.MakeVolume) (result state.Result, err error) {
	var release func()
	if c.IfEmpty {
		release, err = t.leases.Revoke(ctx, "recall the leases on", c.Directory)
	} else {
		release, err = t.leases.RevokeAll(ctx, "recall leases")
	}
	if err != nil {
		return result, err
	}
	defer release()
	return t.store.Propose(c)
}

func (t *term) findDirectory(ctx context.Context, call *session.Call, top proto.InodeID, dir string) (state.Attr, error) {
	attr, _, err := t.findPath(ctx, call, top, dir)
	if err == nil && attr.Mode&posix.TypeMask != posix.TypeDir {
		err = call.Fail(proto.NotDir, "")
	}
	return attr, err
}

// findPath resolves a path that cannot leave root, including what clients have not written back yet.
// It follows no symbolic link: whoever owns one could point it at a directory that was not meant.
func (t *term) findPath(ctx context.Context, call *session.Call, root proto.InodeID, name string) (attr state.Attr, parent proto.InodeID, err error) {
	if !path.IsAbs(name) {
		return attr, 0, call.Fail(proto.Invalid, "the path must be absolute")
	}
	claim := t.leases.NewClaim(call)
	defer claim.Release()
	if attr = t.store.Attr(root); attr.Inode == 0 {
		return attr, 0, call.Fail(proto.Stale, "")
	}
	for name := range strings.FieldsFuncSeq(path.Clean(name), func(r rune) bool { return r == '/' }) {
		parent = attr.Inode
		err := claim.AdmitRead(ctx, func(st *state.State) (kind proto.Kind) {
			claim.Cover(parent)
			if attr, kind = st.Lookup(parent, []byte(name), call.Cred); kind == proto.OK {
				claim.Cover(attr.Inode)
			}
			return kind
		})
		switch {
		case err != nil:
			return attr, 0, err
		case attr.Mode&posix.TypeMask == posix.TypeSymlink:
			return attr, 0, call.Fail(proto.NotDir, fmt.Sprintf("%q is a symbolic link; name its target", name))
		}
	}
	return attr, parent, nil
}

func (t *term) describeLinks(dir proto.InodeID) string {
	var count int
	var paths []string
	t.store.Read(func(st *state.State) { count, paths = st.LinksOutside(dir, maxNamedLinks) })
	text := fmt.Sprintf("replace these files by copies, because they have hard links outside it: %.300q", paths)
	if more := count - len(paths); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}
