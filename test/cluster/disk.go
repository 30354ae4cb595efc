package cluster

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// OwnDisk makes the folder of a server a file system of its own, in memory and of so many bytes.
func (c *Cluster) OwnDisk(dir string, bytes int64) {
	c.t.Helper()
	if err := os.Mkdir(dir, 0o755); err != nil {
		c.t.Fatal(err)
	}
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size="+strconv.FormatInt(bytes, 10)); err != nil {
		c.t.Fatalf("mount a file system on %s: %v", dir, err)
	}
	c.disks = append(c.disks, dir)
}

// loopDisk is OwnDisk with a real file system on a loop device; see Options.DiskType.
func (c *Cluster) loopDisk(dir string, bytes int64, typeAndOptions string) {
	c.t.Helper()
	kind, options, _ := strings.Cut(typeAndOptions, ",")
	NeedsProgram(c.t, "mkfs."+kind)
	c.Shell("/", fmt.Sprintf(`d=%q; mkdir "$d"; truncate -s %d "$d.img"; mkfs.%s -q "$d.img" >/dev/null; mount -o loop,%s "$d.img" "$d"`,
		dir, bytes, kind, options))
	c.disks = append(c.disks, dir)
}

// removeDisks is called when nobody uses them any more.
func (c *Cluster) removeDisks() {
	for _, dir := range c.disks {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			c.t.Errorf("unmount %s: %v", dir, err)
		}
	}
}
