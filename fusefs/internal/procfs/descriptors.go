package procfs

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// descriptors reads /proc/PID/fdinfo; see proc_pid_fdinfo(5). Unlike the links in /proc/PID/fd, that
// never enters a filesystem. It is not safe for concurrent use.
type descriptors struct {
	device string
	locked string // the device as the lines for locks show it

	files  [256]callFile // each shows whatever has its number at the time of the read
	buffer [512]byte
	reads  uint64

	mounts   map[string]bool // by ID: it is of the device
	mountsAt time.Time
}

// descriptor is zero if it is closed or hidden, or was opened with O_PATH.
type descriptor struct {
	number   uint64 // st_ino
	position uint64
	writable bool
	mount    string
	locks    []Flock // at most one, on the device
}

func newDescriptors(device string) descriptors {
	var major, minor int
	_, _ = fmt.Sscanf(device, "%d:%d", &major, &minor) // otherwise no lock matches
	return descriptors{device: device, locked: fmt.Sprintf("%02x:%02x:", major, minor)}
}

func fdinfoOf(process uint32) string { return pathOf(process, "fdinfo/") }

func (t *descriptors) read(p *task, fd int) descriptor {
	if fd < 0 {
		return descriptor{}
	}
	t.reads++
	n := 0
	_ = t.files[(int(p.PID)*19+fd)%len(t.files)].use(p.identity<<32|uint64(fd), func() (int, error) {
		return unix.Open(fdinfoOf(p.PID)+strconv.Itoa(fd), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	}, func(file int) error {
		n, _ = unix.Pread(file, t.buffer[:], 0) // it fails while the number is not in use
		return nil
	})
	return parseDescriptor(t.buffer[:max(n, 0)], t.locked)
}

func parseDescriptor(text []byte, device string) (d descriptor) {
	for line := range bytes.Lines(text) {
		switch key, value, _ := bytes.Cut(bytes.TrimSpace(line), []byte(":\t")); string(key) {
		case "flags":
			flags, _ := strconv.ParseUint(string(value), 8, 64)
			if d.writable = flags&unix.O_ACCMODE != unix.O_RDONLY; flags&unix.O_PATH != 0 {
				return descriptor{}
			}
		case "pos":
			d.position, _ = strconv.ParseUint(string(value), 10, 64)
		case "mnt_id":
			d.mount = string(value)
		case "ino":
			d.number, _ = strconv.ParseUint(string(value), 10, 64)
		case "lock": // 1: FLOCK  ADVISORY  WRITE 4711 00:39:2 0 EOF
			if f := strings.Fields(string(value)); len(f) > 5 && f[1] == "FLOCK" && strings.HasPrefix(f[5], device) {
				process, _ := strconv.ParseUint(f[4], 10, 32)
				d.locks = []Flock{{Held: true, Exclusive: f[3] == "WRITE", Process: uint32(process)}}
			}
		}
	}
	return d
}

// descriptorOn reads a thread's descriptor, and reports whether it is of an inode on a device.
func descriptorOn(thread uint32, fd int, device string, inode uint32) (d descriptor, is bool) {
	if d = parseDescriptor(read(thread, "fdinfo/"+strconv.Itoa(fd)), ""); uint32(d.number) != inode {
		return d, false
	}
	table, _ := mountsByID(thread)
	return d, table[d.mount].Device == device
}

// isOfMount reports whether a descriptor is known to be of the device. Another mount of the cluster
// has the same inode numbers.
func (t *descriptors) isOfMount(process uint32, d descriptor, now time.Time) bool {
	if now.Sub(t.mountsAt) >= taskTTL { // IDs are used again
		t.mounts, t.mountsAt = map[string]bool{}, now
	}
	if _, known := t.mounts[d.mount]; !known {
		table, _ := mountsByID(process)
		t.mounts[d.mount] = table[d.mount].Device == t.device
	}
	return t.mounts[d.mount]
}

// numbersIn lists the names in a directory that are numbers. What it has read before an error counts.
func numbersIn(path string) (numbers []int) {
	dir, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(0)
	for _, name := range names {
		if n, err := strconv.Atoi(name); err == nil {
			numbers = append(numbers, n)
		}
	}
	return numbers
}
