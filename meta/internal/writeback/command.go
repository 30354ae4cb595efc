package writeback

import (
	"cmp"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/access"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// command converts an operation to the command that is logged for it.
func command(who *access.Caller, id proto.SessionID, sequence uint64, change *pb.ChangeBehind, level func() proto.FeatureLevel) (state.Command, error) {
	h := state.Header{
		Origin: state.Origin{Session: id, Slot: state.StreamSlot, Sequence: sequence},
		Cred:   who.Cred(state.Cred{UID: change.CallerUid, GID: change.CallerGid, Groups: change.CallerGroups}),
		Now:    state.Time{Sec: change.Sec, Nsec: change.Nsec},
	}
	if len(h.Cred.Groups) > proto.MaxGroups {
		return nil, proto.E(proto.Invalid, op, wire.InodeName(change.Inode), "too many groups")
	}
	ino, parent := proto.InodeID(change.Inode), proto.InodeID(change.Parent)
	switch change.Kind {
	case pb.ChangeBehind_MAKE:
		return &state.MakeReserved{Inode: ino, Make: state.Make{
			Header: h, Parent: parent, Name: change.Name, Mode: change.Mode & (posix.TypeMask | posix.PermMask),
			Umask: change.Umask, Rdev: change.Rdev, Target: change.Target,
		}}, nil
	case pb.ChangeBehind_LINK:
		return &state.Link{Header: h, Inode: ino, Parent: parent, Name: change.Name}, nil
	case pb.ChangeBehind_UNLINK, pb.ChangeBehind_RMDIR:
		return &state.Unlink{Header: h, Parent: parent, Name: change.Name, Dir: change.Kind == pb.ChangeBehind_RMDIR}, nil
	case pb.ChangeBehind_RENAME:
		return &state.Rename{
			Header: h, Parent: parent, Name: change.Name, NewParent: proto.InodeID(change.NewParent), NewName: change.NewName,
		}, nil
	case pb.ChangeBehind_SET_ATTR:
		c := &state.SetAttr{Header: h, Inode: ino}
		return validated(c, wire.FillSetAttr(c, setAttrRequest(change)))
	case pb.ChangeBehind_SET_XATTR:
		return &state.SetXattr{Header: h, Inode: ino, Name: change.Name, Value: change.Value}, nil
	case pb.ChangeBehind_REMOVE_XATTR:
		return &state.RemoveXattr{Header: h, Inode: ino, Name: change.Name}, nil
	case pb.ChangeBehind_COMMIT:
		c := &state.Commit{Header: h, Inode: ino, Size: change.Size, Growing: change.Growing}
		kind := cmp.Or(wire.FillCommit(c, change.Chunks, change.Mtime), wire.FillWritten(c, change.Written))
		wire.FillSync(c, change.Sync, level)
		return validated(c, kind)
	}
	return nil, proto.E(proto.NotSupported, op, wire.InodeName(change.Inode), "unknown operation")
}

func validated(c state.Command, kind proto.Kind) (state.Command, error) {
	if kind != proto.OK {
		return nil, kind
	}
	return c, nil
}

func setAttrRequest(change *pb.ChangeBehind) *pb.SetAttrRequest {
	return &pb.SetAttrRequest{
		Mode:  ifSet(change.Set&proto.BehindMode, &change.Mode),
		Uid:   ifSet(change.Set&proto.BehindUID, &change.Uid),
		Gid:   ifSet(change.Set&proto.BehindGID, &change.Gid),
		Atime: ifSet(change.Set&proto.BehindAtime, change.Atime),
		Mtime: ifSet(change.Set&proto.BehindMtime, change.Mtime),
	}
}

func ifSet[T any](bit uint32, value *T) *T {
	if bit == 0 {
		return nil
	}
	return value
}
