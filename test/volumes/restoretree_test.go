package volumes

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// describe prints everything that a clone or restore must reproduce of the tree at args[0].
func describe(args []string) error {
	firstName := map[uint64]string{}
	return filepath.WalkDir(args[0], func(path string, _ fs.DirEntry, err error) error {
		var st unix.Stat_t
		if err := errors.Join(err, unix.Lstat(path, &st)); err != nil {
			return err
		}
		name := "." + strings.TrimPrefix(path, args[0])
		if firstName[st.Ino] == "" {
			firstName[st.Ino] = name
		}
		fmt.Printf("%s: file %s, mode %o, owner %d:%d, device %d, time %d", name, firstName[st.Ino], st.Mode, st.Uid, st.Gid, st.Rdev, st.Mtim.Nano())
		switch st.Mode & unix.S_IFMT {
		case unix.S_IFREG:
			var data []byte
			data, err = os.ReadFile(path)
			fmt.Printf(", %d bytes in %d blocks, CRC %x", len(data), st.Blocks, crc32.ChecksumIEEE(data))
		case unix.S_IFLNK:
			var target string
			target, err = os.Readlink(path)
			fmt.Print(", target ", target)
		}
		return errors.Join(err, describeXattrs(path))
	})
}

func describeXattrs(path string) error {
	buffer := make([]byte, 1<<16)
	n, err := unix.Llistxattr(path, buffer)
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(strings.FieldsFuncSeq(string(buffer[:n]), func(r rune) bool { return r == 0 })) {
		if n, err = unix.Lgetxattr(path, name, buffer); err != nil {
			return err
		}
		fmt.Printf(", %s=%x", name, buffer[:n])
	}
	fmt.Println()
	return nil
}

// mutate makes random changes below args[0], from the seed args[1]. It uses few names, so that files
// and directories often take each other's places.
func mutate(args []string) error {
	seed, err := strconv.ParseUint(args[1], 10, 64)
	if err != nil {
		return err
	}
	random := rand.New(rand.NewPCG(seed, 0))
	for done := 0; done < 25; {
		var dirs, all []string
		err := filepath.WalkDir(args[0], func(path string, e fs.DirEntry, err error) error {
			if all = append(all, path); err == nil && e.IsDir() {
				dirs = append(dirs, path)
			}
			return err
		})
		if err != nil {
			return err
		}
		old, other := all[random.IntN(len(all))], all[random.IntN(len(all))]
		name := filepath.Join(dirs[random.IntN(len(dirs))], string(rune('a'+random.IntN(4))))
		var errno syscall.Errno
		switch err := change(random, old, other, name, old == args[0] || other == args[0]); {
		case err == nil:
			done++
		case !errors.As(err, &errno) || !slices.Contains(refusals, errno):
			return fmt.Errorf("%s, %s, %s: %w", old, other, name, err)
		}
	}
	return nil
}

// refusals are the errors that a local filesystem gives for a random call, too.
var refusals = []syscall.Errno{
	unix.EEXIST, unix.EISDIR, unix.ENOTDIR, unix.ENOTEMPTY, unix.EINVAL, unix.EPERM, unix.EACCES, unix.EXDEV,
	unix.ELOOP, unix.ENXIO, unix.ENODATA, unix.EOPNOTSUPP,
}

func change(random *rand.Rand, old, other, name string, isRoot bool) error {
	switch op := random.IntN(22); {
	case op < 4:
		return unix.Mkdir(name, 0o755)
	case op < 7:
		return write(random, name, unix.O_CREAT|unix.O_EXCL)
	case op < 9:
		return write(random, old, 0)
	case op == 9:
		return unix.Link(old, name)
	case op == 10:
		return unix.Symlink(fmt.Sprint("nowhere/", random.IntN(100)), name)
	case op == 11:
		return unix.Mkfifo(name, 0o640)
	case op == 12:
		return unix.Lchown(old, random.IntN(3), random.IntN(3))
	case op == 13:
		if _, err := os.Readlink(old); err == nil {
			return unix.ELOOP
		}
		return unix.Chmod(old, uint32(random.IntN(0o10000)))
	case op == 14:
		return changeXattr(random, old)
	case op == 15: // hides a change from whoever trusts the time
		return unix.UtimesNanoAt(unix.AT_FDCWD, filepath.Join(old, "."), []unix.Timespec{{Sec: 1}, {Sec: 1}}, unix.AT_SYMLINK_NOFOLLOW)
	case isRoot:
		return unix.EINVAL
	case op < 19:
		return unix.Rename(old, name)
	case op < 21:
		return unix.Renameat2(unix.AT_FDCWD, old, unix.AT_FDCWD, other, unix.RENAME_EXCHANGE)
	}
	return os.RemoveAll(old)
}

// write leaves holes of whole chunks, and sometimes truncates.
func write(random *rand.Rand, path string, flags int) error {
	f, err := os.OpenFile(path, os.O_WRONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|flags, 0o644)
	if err != nil {
		return err
	}
	at := random.Int64N(4)*chunkSize*random.Int64N(2) + random.Int64N(5000)
	if random.IntN(4) == 0 {
		err = f.Truncate(at)
	} else {
		_, err = f.WriteAt([]byte(fmt.Sprint(random.Uint64())), at)
	}
	return errors.Join(err, f.Close())
}

func changeXattr(random *rand.Rand, path string) error {
	name := []string{"user.a", "trusted.b", "system.posix_acl_access", "system.posix_acl_default", "security.capability"}[random.IntN(5)]
	value := []byte(fmt.Sprint(random.IntN(100)))
	switch {
	case random.IntN(4) == 0:
		return unix.Lremovexattr(path, name)
	case name == "security.capability": // revision 2, with one permitted capability
		value, _ = binary.Append(nil, binary.LittleEndian, []uint32{2 << 24, 1 << random.IntN(8), 0, 0, 0})
	case strings.HasPrefix(name, "system."): // version 2; then the owner, a user, the group, the mask and others
		const none = 1<<32 - 1
		value, _ = binary.Append(nil, binary.LittleEndian, []uint32{2, 7<<16 | 1, none, 5<<16 | 2, random.Uint32N(9), 5<<16 | 4, none, 7<<16 | 16, none, 32, none})
	}
	return unix.Lsetxattr(path, name, value, 0)
}
