//go:build linux

package hardware

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/mounts"
)

const mountTable = `1 0 8:1 / / rw - ext4 /dev/sda1 rw
2 1 8:2 / /partition rw - xfs /dev/sda2 rw
3 1 0:40 /@a /btrfs rw - btrfs /dev/sdb rw
4 1 253:0 / /lvm rw - ext4 /dev/mapper/vg-a rw
5 1 9:0 / /raid rw - ext4 /dev/md0 rw
6 1 0:41 / /memory rw - tmpfs tmpfs rw
7 1 7:0 / /loop rw - ext4 /dev/loop0 rw
8 1 7:1 / /loop-in-memory rw - ext4 /dev/loop1 rw
9 1 7:2 / /circle rw - ext4 /dev/loop2 rw
10 1 0:42 / /zfs rw - zfs tank/a rw
11 1 0:43 / /overlay rw - overlay overlay rw
12 1 252:0 / /zram rw - ext4 /dev/zram0 rw
`

func fakeSysfs(t *testing.T) string {
	root := t.TempDir()
	create := func(name string, put func(path string) error) {
		path := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := put(path); err != nil {
			t.Fatal(err)
		}
	}
	for name, text := range map[string]string{
		"sda/sda1/partition": "1", "sda/sda2/partition": "2", "sdb/size": "1", "zram0/size": "1",
		"loop0/loop/backing_file": "/partition/image\n", "loop1/loop/backing_file": "/memory/image (deleted)\n",
		"loop2/loop/backing_file": "/circle/image\n",
	} {
		create("devices/"+name, func(path string) error { return os.WriteFile(path, []byte(text), 0o644) })
	}
	for name, target := range map[string]string{
		"dev/block/8:1": "sda/sda1", "dev/block/8:2": "sda/sda2", "class/block/sdb": "sdb", "dev/block/252:0": "zram0",
		"dev/block/253:0": "dm-0", "devices/dm-0/slaves/sda2": "sda/sda2", "devices/dm-0/slaves/sdb": "sdb",
		"dev/block/9:0": "md0", "devices/md0/slaves/sdb": "sdb",
		"dev/block/7:0": "loop0", "dev/block/7:1": "loop1", "dev/block/7:2": "loop2",
	} {
		create(name, func(path string) error { return os.Symlink(filepath.Join(root, "devices", target), path) })
	}
	return root
}

func TestDirectoriesLeadToWholeDisks(t *testing.T) {
	sysfs := fakeSysfs(t)
	for _, c := range []struct{ dir, device, want string }{
		{"/d", "8:1", "sda"},
		{"/partition/d", "8:2", "sda"},
		{"/btrfs/subvolume", "0:77", "sdb"},
		{"/lvm", "253:0", "sda,sdb"},
		{"/raid", "9:0", "md0"},
		{"/loop", "7:0", "sda"},
		{"/circle", "7:2", "device 7:2"},
		{"/zfs", "0:42", "ZFS pool tank"},
		{"/overlay", "0:43", "device 0:43"},
		{"/memory/d", "0:41", ""},
		{"/loop-in-memory", "7:1", ""},
		{"/zram", "252:0", ""},
	} {
		got := find(sysfs, mounts.Parse(mountTable), c.dir, c.device)
		if strings.Join(got.Devices, ",") != c.want || got.Volatile != (c.want == "") {
			t.Errorf("%s is on %v, want %q", c.dir, got, c.want)
		}
	}
}
