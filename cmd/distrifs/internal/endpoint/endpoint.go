package endpoint

import (
	"context"
	"io/fs"
	"syscall"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/internal/fileid"
	"github.com/distrifs/distrifs/proto"
)

// Endpoint is the source or destination filesystem of a copy. The error for a missing name is
// fs.ErrNotExist.
type Endpoint interface {
	Stat(ctx context.Context, name string, follow bool) (Info, error)
	List(ctx context.Context, name string) ([]Entry, error)
	ReadLink(ctx context.Context, name string) (string, error)
	Symlink(ctx context.Context, target, name string) error
	Mkdir(ctx context.Context, name string, mode uint32) error
	Remove(ctx context.Context, name string) error
	Rename(ctx context.Context, from, to string) error
	Chmod(ctx context.Context, name string, mode uint32) error
	Link(ctx context.Context, existing, name string) error
	Mknod(ctx context.Context, name string, i Info) error
	// Create makes an empty file under an unused name. The caller closes it.
	Create(ctx context.Context, name string, mode uint32) (File, error)
	// TryOpen opens and closes a file.
	TryOpen(ctx context.Context, name string, flags int) error
	// Xattrs returns the extended attributes of the file i, or only its ACLs.
	Xattrs(ctx context.Context, name string, i Info, onlyACLs bool) ([]Xattr, error)
	// Preserve gives a file the owner (where permitted), mode and times of i, and attrs.
	Preserve(ctx context.Context, f File, i Info, attrs []Xattr) error
}

// Info holds the attributes of a file on either kind of endpoint.
type Info struct {
	Mode         uint32 // type and permission bits, as st_mode
	UID, GID     uint32
	Size         int64 // bytes
	Atime, Mtime time.Time
	Links        uint64
	Rdev         uint32
	ID           fileid.ID
	Inode        InodeKey
	Writable     bool // known to be so for this user
	plain        bool // known to have no extended attributes
}

// File is a path, and the file there if this command has it open in a cluster.
type File struct {
	Path string
	Open *client.File // may be nil

	changed bool // its owner or mode may differ from the attributes of Open
}

// Close closes the file if it is open.
func (f File) Close() error {
	if f.Open == nil {
		return nil
	}
	return f.Open.Close()
}

// Entry is a name in a directory.
type Entry struct {
	Name string
	info *Info // if the listing had it
}

// Stat returns the attributes of the entry, whose path on p is name.
func (e Entry) Stat(ctx context.Context, p Endpoint, name string) (Info, error) {
	if e.info != nil {
		return *e.info, nil
	}
	return p.Stat(ctx, name, false)
}

// InodeKey is equal for the hard links of a file.
type InodeKey struct {
	cluster       proto.ClusterID
	device, inode uint64
}

// Xattr is an extended attribute.
type Xattr struct {
	name  string
	value []byte
}

func (i Info) IsDir() bool { return i.Mode&syscall.S_IFMT == syscall.S_IFDIR }

func (i Info) IsLink() bool { return i.Mode&syscall.S_IFMT == syscall.S_IFLNK }

func (i Info) IsRegular() bool { return i.Mode&syscall.S_IFMT == syscall.S_IFREG }

func (i Info) Perm() uint32 { return i.Mode & 0o7777 }

// ownerBoundBits are the mode bits that a copy keeps only together with the owner.
const ownerBoundBits = syscall.S_ISUID | syscall.S_ISGID | syscall.S_ISVTX

// unlessRefused drops the error for an attribute that is gone, or that the filesystem or the user
// cannot have. cp -a does the same.
func unlessRefused(err error) error {
	if kind := proto.KindOf(err); kind == proto.NotSupported || kind == proto.NoData || remote.IsNotPermitted(kind) {
		return nil
	}
	return err
}

func pathError(op, name string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: op, Path: name, Err: err}
}
