package meta

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/distrifs/distrifs/meta/internal/paths"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Events are recorded with the numbers of inodes and chunks, because finding a path takes a walk, and
// because viewers and the web page must not get it. An administrator's request replaces them.

const (
	nameWait     = 3 * time.Second // a longer walk serves the next request
	maxEventPath = 1024            // characters
)

// nameFiles rewrites events. It leaves alone those with paths, which may contain anything.
func nameFiles(ctx context.Context, cache *paths.Cache, events []*pb.Event) {
	var ids []paths.ID
	for _, e := range events {
		ids = append(ids, subjectsOf(e)...)
	}
	ctx, cancel := context.WithTimeout(ctx, nameWait)
	defer cancel()
	names := cache.Find(ctx, ids)
	for _, e := range events {
		var pairs []string
		for _, id := range subjectsOf(e) {
			name, found := names[id]
			if !found {
				continue
			}
			file := fmt.Sprintf("%.*q", maxEventPath, name.Path)
			if name.KeptBy == paths.InTrash {
				file += " (in the trash)"
			}
			if id.Chunk != 0 {
				file = fmt.Sprintf("chunk %d of %s", name.Index, file)
			}
			pairs = append(pairs, proto.Ref{Inode: id.Inode, Chunk: id.Chunk}.String(), file)
			e.HasPaths = true
		}
		e.Detail = strings.NewReplacer(pairs...).Replace(e.Detail)
	}
}

// subjectsOf returns the inode and the chunk of an event that has no paths yet.
func subjectsOf(e *pb.Event) (ids []paths.ID) {
	for _, id := range []paths.ID{{Inode: proto.InodeID(e.Inode)}, {Chunk: proto.ChunkID(e.Chunk)}} {
		if id != (paths.ID{}) && !e.HasPaths {
			ids = append(ids, id)
		}
	}
	return ids
}
