package wire

import (
	"fmt"

	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// MaxCommitChunks is the largest number of chunks in one commit.
const MaxCommitChunks = 1 << 14

// Cred returns a caller's credentials without the privileges that this release does not know.
func Cred(c *pb.Caller) state.Cred {
	return state.Cred{
		UID: c.GetUid(), GID: c.GetGid(), Groups: c.GetGroups(),
		Privileges: proto.Privileges(c.GetPrivileges()) & state.KnownPrivileges,
	}
}

// Attr returns the wire form of attributes.
func Attr(a state.Attr) *pb.Attr {
	attr := &pb.Attr{}
	PutAttr(attr, &a)
	return attr
}

// PutAttr is Attr into an existing message.
func PutAttr(to *pb.Attr, a *state.Attr) {
	to.Inode, to.Mode, to.Nlink, to.Uid, to.Gid, to.Rdev = uint64(a.Inode), a.Mode, a.Nlink, a.UID, a.GID, a.Rdev
	to.Size, to.Blocks, to.Change, to.Plain = a.Size, a.Blocks, a.Change, a.Plain
	to.Volume, to.Policy = a.Volume, a.Policy
	to.UsedBlocks, to.Flags, to.Revived = a.UsedBlocks, uint32(a.Flags), a.Revived
	to.LiveGeneration, to.LiveGone = a.LiveGeneration, a.LiveGone
	to.AtimeSec, to.AtimeNsec, to.MtimeSec, to.MtimeNsec = a.Atime.Sec, a.Atime.Nsec, a.Mtime.Sec, a.Mtime.Nsec
	to.CtimeSec, to.CtimeNsec, to.BtimeSec, to.BtimeNsec = a.Ctime.Sec, a.Ctime.Nsec, a.Btime.Sec, a.Btime.Nsec
}

// IDs converts a list of ids between its wire type and its Go type.
func IDs[To, From ~uint64](ids []From) []To {
	if len(ids) == 0 {
		return nil
	}
	converted := make([]To, len(ids))
	for i, id := range ids {
		converted[i] = To(id)
	}
	return converted
}

// FillSetAttr copies the requested changes into a command.
func FillSetAttr(c *state.SetAttr, req *pb.SetAttrRequest) proto.Kind {
	number := func(mask state.AttrMask, to, from *uint32) {
		if from != nil {
			c.Set |= mask
			*to = *from
		}
	}
	number(state.SetMode, &c.Mode, req.Mode)
	number(state.SetUID, &c.UID, req.Uid)
	number(state.SetGID, &c.GID, req.Gid)
	if req.Size != nil {
		c.Set |= state.SetSize
		c.Size = *req.Size
	}
	if req.DropSetIds {
		c.Set |= state.DropSetIDs
	}
	if req.DropCapability {
		c.Set |= state.DropCapability
	}
	timestamp := func(given, now state.AttrMask, to *state.Time, from *pb.TimeChange) (valid bool) {
		switch {
		case from == nil:
		case from.Now:
			c.Set |= now
		case from.Nsec >= 1e9:
			return false
		default:
			c.Set |= given
			*to = state.Time{Sec: from.Sec, Nsec: from.Nsec}
		}
		return true
	}
	if !timestamp(state.SetAtime, state.SetAtimeNow, &c.Atime, req.Atime) ||
		!timestamp(state.SetMtime, state.SetMtimeNow, &c.Mtime, req.Mtime) {
		return proto.Invalid
	}
	return proto.OK
}

// FillCommit completes a command whose header is set. Without an explicit mtime it uses the
// header's time.
func FillCommit(c *state.Commit, chunks []uint64, mtime *pb.TimeChange) proto.Kind {
	switch {
	case len(chunks) > MaxCommitChunks:
		return proto.TooLarge
	case mtime == nil || mtime.Now:
		c.Mtime = c.Now
	case mtime.Nsec >= 1e9:
		return proto.Invalid
	default:
		c.Mtime = state.Time{Sec: mtime.Sec, Nsec: mtime.Nsec}
	}
	c.Chunks = IDs[proto.ChunkID](chunks)
	return proto.OK
}

// FillWritten adds to a commit the blocks that its client names, if any.
func FillWritten(c *state.Commit, written []byte) proto.Kind {
	if len(written) == 0 {
		return proto.OK
	}
	if c.Written, c.Exact = blockset.Decode(written); !c.Exact {
		return proto.Invalid
	}
	return proto.OK
}

// FillSync adds to a commit what its client says about stable storage, if that can be logged. The
// commit must have its chunks.
func FillSync(c *state.Commit, sync *pb.CommitSync, level func() proto.FeatureLevel) {
	if sync != nil {
		c.Sync = state.CommitSync{Tracked: true, Unsynced: sync.Unsynced, FollowsSync: sync.FollowsSync, Size: sync.Size, Change: sync.Change}
	}
	if n := len(sync.GetWrittenAt()); n > 0 && n == len(c.Chunks) && level() >= proto.FeatureLevel17 {
		c.WrittenAt = sync.WrittenAt
	}
}

// InodeName names an inode as the subject of an error.
func InodeName[ID ~uint64](ino ID) string { return fmt.Sprintf("inode %d", uint64(ino)) }

// EntryName names a directory entry as the subject of an error.
func EntryName(parent uint64, name []byte) string {
	return fmt.Sprintf("%q in inode %d", name[:min(len(name), proto.MaxName)], parent)
}

// SessionName names a session as the subject of an error.
func SessionName(id proto.SessionID) string { return fmt.Sprintf("session %d", id) }
