package procfs

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

// idMapping is that of a mount. The inner IDs are the filesystem's, and the outer ones the
// callers'.
type idMapping struct{ uids, gids idRanges }

func (m idMapping) equal(other idMapping) bool {
	return slices.Equal(m.uids, other.uids) && slices.Equal(m.gids, other.gids)
}

// apply returns a status in the filesystem's IDs.
func (m idMapping) apply(own Status) Status {
	mapped := own
	mapped.Unmapped = &own
	mapped.FSUID, mapped.FSGID, mapped.Groups = m.uids.inward(own.FSUID), m.gids.inward(own.FSGID), nil
	for _, group := range own.Groups {
		if group = m.gids.inward(group); group != NoID {
			mapped.Groups = append(mapped.Groups, group)
		}
	}
	if n := own.namespace; n != nil {
		mapped.namespace = &userNamespace{m.uids.inwardRanges(n.uids), m.gids.inwardRanges(n.gids)}
	}
	return mapped
}

// mountSet describes the mounts of one filesystem in one mount namespace.
type mountSet struct {
	plain    bool // one has no mapping
	opaque   bool // one has a mapping that cannot be read, as before Linux 6.15
	mappings []idMapping
}

func (s mountSet) views(own Status) (views []Status) {
	for _, m := range s.mappings {
		if m.uids.inward(own.FSUID) != NoID {
			views = append(views, m.apply(own))
		}
	}
	ambiguous := s.opaque || len(views) > 1 || len(views) == 1 && s.plain
	views = append(views, own)
	for i := range views {
		views[i].Ambiguous, views[i].Mappings = ambiguous, len(s.mappings)
	}
	return views
}

// readMountInfo is statMounts for a process that lacks the right to that.
func readMountInfo(thread uint32, device string) (set mountSet) {
	table, _ := mountsByID(thread)
	for _, m := range table {
		set.opaque = set.opaque || m.Device == device && slices.Contains(m.Flags, "idmapped")
	}
	return set
}

// namespaceInfo is struct mnt_ns_info of linux/nsfs.h. Most changes of a namespace change its
// count.
type namespaceInfo struct {
	_, mounts uint32
	id        uint64
}

// nsMntGetInfo is NS_MNT_GET_INFO, which has a higher number and a larger argument.
const nsMntGetInfo = unix.NS_GET_MNTNS_ID + 5 + 8<<16

func namespaceOf(thread uint32) (info namespaceInfo, err error) {
	fd, err := unix.Open(pathOf(thread, "ns/mnt"), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return info, err
	}
	defer unix.Close(fd)
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), nsMntGetInfo, uintptr(unsafe.Pointer(&info))); errno != 0 {
		return info, errno
	}
	return info, nil
}

// mountRequest is struct mnt_id_req of linux/mount.h.
type mountRequest struct {
	size, _                 uint32
	mount, param, namespace uint64
}

func askMount[T any](call uintptr, request mountRequest, out []T) (int, error) {
	request.size = uint32(unsafe.Sizeof(request))
	n, _, errno := unix.Syscall6(call, uintptr(unsafe.Pointer(&request)), uintptr(unsafe.Pointer(&out[0])), uintptr(len(out)), 0, 0, 0)
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}

// The masks of statmount(2), and offsets in its result.
const (
	wantBasics = 0x1 | 0x2
	wantMaps   = 0x2000 | 0x4000

	atMask, atMajor, atMinor, atAttr = 8, 16, 20, 64
	atUIDMap, atGIDMap               = 152, 160 // the number of strings, and where they start
	atStrings                        = 512

	maxStatMount = 32 << 10 // has room for two maps of 340 ranges
)

// statMounts asks no filesystem.
func statMounts(namespace namespaceInfo, device string) (set mountSet, err error) {
	var major, minor uint32
	if _, err := fmt.Sscanf(device, "%d:%d", &major, &minor); err != nil {
		return set, err
	}
	ids, stat, order := make([]uint64, namespace.mounts+1), make([]byte, maxStatMount), binary.NativeEndian
	n, err := askMount(unix.SYS_LISTMOUNT, mountRequest{mount: math.MaxUint64, namespace: namespace.id}, ids)
	if err != nil {
		return set, err
	}
	for _, id := range ids[:n] {
		_, err := askMount(unix.SYS_STATMOUNT, mountRequest{mount: id, param: wantBasics | wantMaps, namespace: namespace.id}, stat)
		switch {
		case err == unix.ENOENT: // it has just been unmounted
		case err != nil:
			return set, err
		case order.Uint32(stat[atMajor:]) != major || order.Uint32(stat[atMinor:]) != minor:
		case order.Uint64(stat[atAttr:])&unix.MOUNT_ATTR_IDMAP == 0:
			set.plain = true
		case order.Uint64(stat[atMask:])&wantMaps != wantMaps:
			set.opaque = true
		default:
			if m := (idMapping{rangesAt(stat, atUIDMap), rangesAt(stat, atGIDMap)}); !slices.ContainsFunc(set.mappings, m.equal) {
				set.mappings = append(set.mappings, m)
			}
		}
	}
	return set, nil
}

func rangesAt(stat []byte, at int) idRanges {
	count, start := binary.NativeEndian.Uint32(stat[at:]), binary.NativeEndian.Uint32(stat[at+4:])
	lines := bytes.SplitN(stat[atStrings+start:], []byte{0}, int(count)+1)
	return parseIDMap(bytes.Join(lines[:len(lines)-1], []byte{'\n'}))
}
