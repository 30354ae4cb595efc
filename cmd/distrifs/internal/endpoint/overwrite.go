package endpoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"reflect"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/internal/fileid"
	"github.com/distrifs/distrifs/proto"
)

// The checks by which cp and mv avoid destroying their own source or result.

// JustCreatedError refuses to overwrite the result of an earlier operand.
func JustCreatedError(from, to string) error {
	return fmt.Errorf("%s: will not overwrite %s, which this command has just created", from, to)
}

// IntoItselfError refuses to copy a directory into itself.
func IntoItselfError(from, to string) error {
	return fmt.Errorf("%s: cannot copy a directory into itself (%s)", from, to)
}

// RefuseSameFile fails if the entry to, which is about to be replaced, is the file from or the
// file that the symlink from leads to.
func RefuseSameFile(ctx context.Context, src Endpoint, from string, dst Endpoint, to string) error {
	there, err := dst.Stat(ctx, to, false)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, follow := range []bool{false, true} {
		source, err := src.Stat(ctx, from, follow)
		switch kind := proto.KindOf(err); {
		case err == nil && fileid.Same(source.ID, there.ID):
			return fmt.Errorf("%s and %s are the same file", from, to)
		case err != nil && !remote.IsDangling(kind) && !remote.IsNotPermitted(kind):
			return err
		}
	}
	return nil
}

// IsWithin reports whether the path name, which need not exist, is the directory dir or below it.
// It does not see above the root of a subdirectory mount or a directory that it may not search.
func IsWithin(ctx context.Context, p Endpoint, name string, dir fileid.ID) bool {
	at, err := p.Stat(ctx, name, true)
	if err != nil {
		name = remote.Parent(name)
		at, err = p.Stat(ctx, name, true)
	}
	for err == nil {
		if fileid.Same(at.ID, dir) {
			return true
		}
		below := at
		name = remote.Join(name, "..")
		if at, err = p.Stat(ctx, name, true); err == nil && fileid.Same(at.ID, below.ID) {
			break
		}
	}
	return false
}

// ErrUnlike says that this user cannot make a new file like an existing one.
var ErrUnlike = errors.New("cannot reproduce the file's attributes")

// CreateLike creates an empty file with the owner, mode and extended attributes of the file model,
// whose Info is i. A caller that is going to set another mode says so with anyMode, and may get 600.
// The caller closes the file, also after an error.
func CreateLike(ctx context.Context, p Endpoint, name, model string, i Info, anyMode bool) (File, error) {
	f, err := p.Create(ctx, name, 0o600) // nobody else may open it before it has its owner and ACL
	switch {
	case err != nil:
	case f.Open == nil || !differsOnlyInMode(f.Open.Attr(), i):
		err = makeLike(ctx, p, f, model, i)
		f.changed = true
	case !anyMode:
		err = p.Preserve(ctx, f, i, nil)
	}
	switch {
	case ctx.Err() != nil || proto.KindOf(err) == proto.Unavailable:
		return f, cmp.Or(err, context.Cause(ctx))
	case err != nil:
		return f, ErrUnlike
	}
	return f, nil
}

// differsOnlyInMode reports whether a new file needs only what its owner can always set.
func differsOnlyInMode(made client.Attr, model Info) bool {
	return made.UID == model.UID && made.GID == model.GID && made.Plain && model.plain && model.Mode&ownerBoundBits == 0
}

func makeLike(ctx context.Context, p Endpoint, f File, model string, i Info) error {
	sorted := func(name string, i Info) ([]Xattr, error) {
		attrs, err := p.Xattrs(ctx, name, i, false)
		slices.SortFunc(attrs, func(a, b Xattr) int { return strings.Compare(a.name, b.name) })
		return attrs, err
	}
	want, err := sorted(model, i)
	if err == nil {
		err = p.Preserve(ctx, f, i, want)
	}
	var made Info
	if err == nil {
		made, err = p.Stat(ctx, f.Path, false)
	}
	var got []Xattr
	if err == nil {
		got, err = sorted(f.Path, made)
	}
	if err == nil && (made.Mode != i.Mode || made.UID != i.UID || made.GID != i.GID || !reflect.DeepEqual(got, want)) {
		return ErrUnlike
	}
	return err
}
