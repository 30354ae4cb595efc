package wire

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Attr converts attributes from the master.
func Attr(a *pb.Attr) fstypes.Attr {
	attr := fstypes.Attr{
		Inode: proto.InodeID(a.GetInode()),
		Mode:  a.GetMode(), Nlink: a.GetNlink(), UID: a.GetUid(), GID: a.GetGid(), Rdev: a.GetRdev(),
		Size:   a.GetSize(),
		Atime:  time.Unix(a.GetAtimeSec(), int64(a.GetAtimeNsec())),
		Mtime:  time.Unix(a.GetMtimeSec(), int64(a.GetMtimeNsec())),
		Ctime:  time.Unix(a.GetCtimeSec(), int64(a.GetCtimeNsec())),
		Btime:  time.Unix(a.GetBtimeSec(), int64(a.GetBtimeNsec())),
		Change: a.GetChange(), Plain: a.GetPlain(), Volume: a.GetVolume(), Policy: a.GetPolicy(),
		Flags: proto.InodeFlags(a.GetFlags()), Revived: a.GetRevived(), LiveGeneration: a.GetLiveGeneration(),
		LiveGone: a.GetLiveGone(),
	}
	fstypes.SetBlocks(&attr, a.GetBlocks(), a.GetUsedBlocks())
	if encoded := a.GetBlockMap(); len(encoded) > 0 {
		set, ok := blockset.Decode(encoded)
		fstypes.SetBlockMap(&attr, set, ok)
	}
	return attr
}

// TimeSet converts an optional change of a timestamp.
func TimeSet(t *fstypes.TimeSet) *pb.TimeChange {
	switch {
	case t == nil:
		return nil
	case t.Now:
		return &pb.TimeChange{Now: true}
	}
	return Time(t.Time)
}

// Time converts an explicit timestamp.
func Time(t time.Time) *pb.TimeChange {
	return &pb.TimeChange{Sec: t.Unix(), Nsec: uint32(t.Nanosecond())}
}

// InodeName names an inode as the subject of an error.
func InodeName[T ~uint64](ino T) proto.Ref { return proto.Ref{Inode: proto.InodeID(ino)} }

// EntryName names a directory entry as the subject of an error.
func EntryName(dir proto.InodeID, name string) proto.Ref { return proto.Ref{Inode: dir, Entry: name} }

// Interrupted returns the error of an operation whose context has ended.
func Interrupted(ctx context.Context, op string) error {
	return &proto.Error{Kind: proto.KindOf(ctx.Err()), Op: op}
}

// Transient reports whether a call that failed with err may succeed when it is retried. After such
// an error, a mutation may or may not have been applied. It is false for nil.
func Transient(err error) bool {
	switch proto.KindOf(err) {
	case proto.Unavailable, proto.Timeout, proto.Interrupted, proto.TooFewReplicas, proto.OldEpoch, proto.SessionExpired:
		return true
	}
	return false
}
