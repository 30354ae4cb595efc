package endpoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"reflect"
	"slices"
	"strings"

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
// whose Info is i.
func CreateLike(ctx context.Context, p Endpoint, name, model string, i Info) error {
	sorted := func(name string, i Info) ([]Xattr, error) {
		attrs, err := p.Xattrs(ctx, name, i, false)
		slices.SortFunc(attrs, func(a, b Xattr) int { return strings.Compare(a.name, b.name) })
		return attrs, err
	}
	want, err := sorted(model, i)
	if err == nil {
		err = p.TryOpen(ctx, name, os.O_WRONLY|os.O_CREATE|os.O_EXCL)
	}
	if err == nil {
		err = p.Preserve(ctx, name, i, want)
	}
	var made Info
	if err == nil {
		made, err = p.Stat(ctx, name, false)
	}
	var got []Xattr
	if err == nil {
		got, err = sorted(name, made)
	}
	switch {
	case ctx.Err() != nil || proto.KindOf(err) == proto.Unavailable:
		return cmp.Or(err, context.Cause(ctx))
	case err != nil || made.Mode != i.Mode || made.UID != i.UID || made.GID != i.GID || !reflect.DeepEqual(got, want):
		return ErrUnlike
	}
	return nil
}
