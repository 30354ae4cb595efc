package client

import (
	"context"

	"github.com/distrifs/distrifs/client/internal/openfile"
	"github.com/distrifs/distrifs/client/internal/parts"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Embedding these aliases adds no exported field.
type (
	hiddenParts   = parts.Hidden[parts.Client[*File, SnapshotChange]]
	hiddenOptions = parts.Hidden[parts.Options]
	hiddenFiles   = parts.Hidden[parts.Transfer[*File]]
)

// shareParts fills in what package hooks may use.
func (c *Client) shareParts() {
	*parts.Of(&c.hiddenParts) = parts.Client[*File, SnapshotChange]{
		Conn: c.conn, Source: c.opts.source, Logger: c.opts.Logger, Cred: &c.cred, Queue: c.queue, Sessions: c.sessions,
		Locks: c.locks, Locker: c.locker, Cache: c.cache, Replicas: c.replicas, Disk: c.disk, Files: c.files,

		Start: c.start, Abort: c.stop, Connect: c.connect, Claim: c.setClaim, InheritRoot: c.inheritRoot, InheritFile: c.inheritFile,
		Handle: c.handleOf, Effective: c.effective, AwaitReleases: c.awaitReleases, ReleaseAll: c.releaseAll,
		LivePath: c.livePath, LockVolume: c.lockVolume, DiffSnapshots: c.diffSnapshots,
		ReadPages: c.view.ReadPages,
		ListFrom: func(ctx context.Context, dir proto.InodeID, first DirPage) ([]DirEntry, error) {
			return listFrom(ctx, c, dir, first)
		},
	}
}

// inheritRoot sets the root and the export that a predecessor had, in place of connect.
func (c *Client) inheritRoot(root proto.InodeID, export *pb.Export) {
	c.root = root
	c.claim.Inherit(root)
	c.adoptExport(export)
}

// inheritFile counts a file that a predecessor had open, without asking the master.
func (c *Client) inheritFile(ino proto.InodeID, cred Cred, flags uint32) *File {
	c.addWriter(ino, flags)
	c.sessions.InheritOpen(ino)
	return &File{c: c, h: c.files.Inherit(ino, c.effective(cred), flags)}
}

func (c *Client) handleOf(f *File) *openfile.Handle {
	if f.c != c {
		return nil
	}
	return f.h
}
