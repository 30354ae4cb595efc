package selfservice

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/internal/relay"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Mount is the part of a mount that lies below its top: the highest directory that the user can
// open. The top must be high, because the trash may have earlier directories of the names on a
// path.
type Mount struct {
	mountpoint string
	top        directory  // its Name is its local path
	topPath    string     // in the cluster
	user       *pb.Caller // nil: root
}

// directory implements relay.Directory.
type directory struct{ *os.File }

func openDirectory(name string) (directory, error) {
	f, err := os.OpenFile(name, os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NOFOLLOW, 0)
	return directory{f}, err
}

func (d directory) Permit(value []byte) error {
	return unix.Fsetxattr(int(d.Fd()), relay.PermitXattr, value, 0)
}

// call makes a call below the directory. op and name describe it in errors.
func (d directory) call(ctx context.Context, op, name string, req *pb.RelayRequest) (*pb.RelayReply, error) {
	reply, err := relay.Call(ctx, d, req)
	if e, ok := errors.AsType[*proto.Error](err); ok {
		e.Op, e.Subject = op, name
	} else if err != nil {
		err = &fs.PathError{Op: op, Path: name, Err: err}
	}
	return reply, err
}

// Open returns the mount of a local path, and the path in the cluster. The path need not exist.
// follow is about a symlink in its last component.
func Open(ctx context.Context, name string, follow bool) (*Mount, string, error) {
	local, mountpoint, err := locate(name, follow)
	if err != nil {
		return nil, "", err
	}
	m, dir := &Mount{mountpoint: mountpoint}, mountpoint
	for part := range strings.SplitSeq(strings.TrimPrefix(local, mountpoint)+"/", "/") {
		dir = path.Join(dir, part)
		if m.top, err = openDirectory(dir); !errors.Is(err, fs.ErrPermission) {
			break
		}
	}
	if err != nil {
		return nil, "", fmt.Errorf("%s: without credentials, this needs a directory on the path that you may list: %w", name, err)
	}
	reply, err := m.top.inspect(ctx, "find", name, &pb.InspectRequest{})
	if errors.Is(err, syscall.ENOTTY) || errors.Is(err, syscall.ENOSYS) {
		err = fmt.Errorf("%s: the mount is older than release 0.5.0; unmount it and mount again", mountpoint)
	}
	if err != nil {
		return nil, "", errors.Join(err, m.Close())
	}
	m.topPath, m.user = string(reply.TopPath), reply.LimitedTo
	rest, _ := below(m.top.Name(), local)
	return m, path.Join(m.topPath, rest), nil
}

// UID returns the caller's user ID in the cluster.
func (m *Mount) UID() uint32 { return m.user.GetUid() }

// Close closes the top.
func (m *Mount) Close() error { return m.top.Close() }

// Resolve returns the path in the cluster of another local path, which must be in this mount.
func (m *Mount) Resolve(name string) (string, error) {
	local, mountpoint, err := locate(name, false)
	if err != nil {
		return "", err
	}
	rest, ok := below(m.top.Name(), local)
	if !ok || mountpoint != m.mountpoint {
		return "", fmt.Errorf("%s: without credentials, both paths must be in the mount below %s", name, m.top.Name())
	}
	return path.Join(m.topPath, rest), nil
}

// relative returns the part of a path in the cluster that follows the top.
func (m *Mount) relative(name string) (string, error) {
	rest, ok := below(m.topPath, path.Clean(name))
	if !ok {
		return "", proto.E(proto.Access, "find", name, "it is outside the mount")
	}
	return rest, nil
}

// Local returns the local path of a path in the cluster.
func (m *Mount) Local(name string) (string, error) {
	rest, err := m.relative(name)
	return path.Join(m.top.Name(), rest), err
}

// below returns what follows dir in name. Both are clean.
func below(dir, name string) (rest string, ok bool) {
	rest, ok = strings.CutPrefix(name+"/", strings.TrimSuffix(dir, "/")+"/")
	return strings.TrimSuffix(rest, "/"), ok
}

// locate returns an absolute path without symlinks, and the innermost mountpoint on it.
func locate(name string, follow bool) (local, mountpoint string, err error) {
	dir, rest := name, ""
	ascend := func() bool {
		parent, base := path.Split(strings.TrimRight(dir, "/"))
		if base == "" || base == ".." || dir == "." {
			return false
		}
		if dir, rest = parent, path.Join(base, rest); dir == "" {
			dir = "."
		}
		return true
	}
	if !follow && path.Base(name) != "." {
		ascend()
	}
	info, err := os.Stat(dir)
	for (errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)) && ascend() {
		info, err = os.Stat(dir)
	}
	if err != nil {
		return "", "", err
	}
	if !path.IsAbs(dir) {
		cwd, err := syscall.Getwd()
		if err != nil {
			return "", "", fmt.Errorf("%s: cannot find the working directory: %w", name, err)
		}
		dir = cwd + "/" + dir
	}
	if dir, err = filepath.EvalSymlinks(dir); err != nil {
		return "", "", err
	}
	// The kernel's name for the working directory is stale once another client has renamed it.
	if named, err := os.Stat(dir); err != nil || !os.SameFile(named, info) {
		return "", "", fmt.Errorf("%s: its directory has been moved; give its full path", name)
	}
	table, err := mounts.Read()
	local = path.Join(dir, rest)
	for _, entry := range table {
		if _, ok := below(entry.Path, local); ok && len(entry.Path) > len(mountpoint) {
			mountpoint = entry.Path
		}
	}
	return local, mountpoint, err
}
