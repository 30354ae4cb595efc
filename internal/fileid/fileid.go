package fileid

import (
	"io/fs"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/proto"
)

// ClusterXattr is an unlisted extended attribute of every file on a mount: the id of its cluster.
const ClusterXattr = "system.distrifs.cluster"

// AppendSnapshot completes the ClusterXattr of a mount that shows a snapshot with the inode numbers
// of the live tree. Programs that do not know of that then see another cluster, and so never take
// such a file for the live one.
func AppendSnapshot(cluster []byte, id proto.SnapshotID) []byte {
	return strconv.AppendUint(append(cluster, '@'), uint64(id), 10)
}

// ID identifies a file. Compare IDs with Same.
type ID struct {
	inode uint64
	ctime time.Time

	cluster string // of a remote file

	path    string // of a local file, like the fields below
	device  uint64
	symlink bool
}

// Remote identifies an inode of a cluster.
func Remote(cluster proto.ClusterID, ino proto.InodeID, ctime time.Time) ID {
	return ID{cluster: cluster.String(), inode: uint64(ino), ctime: ctime}
}

// Local identifies the file that os.Stat or os.Lstat has found at path.
func Local(path string, info fs.FileInfo) ID {
	st := info.Sys().(*syscall.Stat_t)
	return ID{
		inode: st.Ino, ctime: ctime(st),
		path: path, device: uint64(st.Dev), symlink: info.Mode()&fs.ModeSymlink != 0,
	}
}

// Same reports whether a and b are one file. Two local files are compared as by os.SameFile.
func Same(a, b ID) bool {
	switch {
	case a.path != "" && b.path != "":
		return a.inode == b.inode && a.device == b.device
	case proto.InodeID(a.inode).FileNumber() != proto.InodeID(b.inode).FileNumber():
		return false
	}
	a, b = a.resolved(), b.resolved()
	if a.inode != b.inode && !a.isSlotOf(b) && !b.isSlotOf(a) {
		return false
	}
	if a.cluster != "" && b.cluster != "" {
		return a.cluster == b.cluster
	}
	// An NFS export of a mount names no cluster. Unrelated files do not share
	// both the inode number and the nanosecond of their last change.
	return a.ctime.Equal(b.ctime)
}

// isSlotOf reports whether a mount with inode32 would give remote the number of this local file.
func (id ID) isSlotOf(remote ID) bool {
	return id.path != "" && id.inode == uint64(proto.InodeID(remote.inode).Slot())
}

// Cluster returns the ID of the file's cluster, or "" for a local file that names no cluster.
func (id ID) Cluster() string { return id.resolved().cluster }

// Inode returns the ID that the file has in its cluster, unless it is on a mount with inode32.
func (id ID) Inode() proto.InodeID { return proto.InodeID(id.resolved().inode) }

// resolved adds what its mount says of a local file.
func (id ID) resolved() ID {
	if id.path == "" {
		return id
	}
	get := unix.Getxattr
	if id.symlink {
		get = unix.Lgetxattr
	}
	var value [64]byte
	n, err := get(id.path, ClusterXattr, value[:])
	if err != nil {
		return id
	}
	cluster, suffix, _ := strings.Cut(string(value[:n]), "@")
	if snapshot, err := strconv.ParseUint(suffix, 10, 32); err == nil {
		id.inode = uint64(proto.SnapshotInode(proto.InodeID(id.inode), proto.SnapshotID(snapshot)))
	}
	id.cluster = cluster
	return id
}
