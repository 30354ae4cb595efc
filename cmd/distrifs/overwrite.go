package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"github.com/distrifs/distrifs/internal/fileid"
	"github.com/distrifs/distrifs/proto"
)

// The checks by which cp and mv avoid destroying their own source or result.

func errJustCreated(from, to string) error {
	return fmt.Errorf("%s: will not overwrite %s, which this command has just created", from, to)
}

func errIntoItself(from, to string) error {
	return fmt.Errorf("%s: cannot copy a directory into itself (%s)", from, to)
}

// refuseSameFile fails if the entry to, which is about to be replaced, is the file from or the
// file that the symlink from leads to.
func refuseSameFile(ctx context.Context, src place, from string, dst place, to string) error {
	there, err := dst.stat(ctx, to, false)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, follow := range []bool{false, true} {
		source, err := src.stat(ctx, from, follow)
		switch kind := proto.KindOf(err); {
		case err == nil && fileid.Same(source.id, there.id):
			return fmt.Errorf("%s and %s are the same file", from, to)
		case err != nil && !leadsNowhere(kind) && !isNotPermitted(kind):
			return err
		}
	}
	return nil
}

// isWithin reports whether the path name, which need not exist, is the directory dir or below it.
// It does not see above the root of a subdirectory mount or a directory that it may not search.
func isWithin(ctx context.Context, p place, name string, dir fileid.ID) bool {
	at, err := p.stat(ctx, name, true)
	if err != nil {
		name = parentPath(name)
		at, err = p.stat(ctx, name, true)
	}
	for err == nil {
		if fileid.Same(at.id, dir) {
			return true
		}
		below := at
		name = joinPath(name, "..")
		if at, err = p.stat(ctx, name, true); err == nil && fileid.Same(at.id, below.id) {
			break
		}
	}
	return false
}
