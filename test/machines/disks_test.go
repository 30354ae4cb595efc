//go:build machines

package machines

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/internal/expect"
)

const addDisk = "distrifs setup --disk /srv/disk2"

// A spareDisk is an XFS image that one container at a time can mount.
type spareDisk struct{ dir, name string }

func (l *lab) newDisk(t *testing.T, name string) spareDisk {
	local(t, l.dir, `truncate -s 16G "$1"; mkfs.xfs -q "$1"; mkdir -p spare`, name)
	return spareDisk{l.dir, name}
}

// mount lets mount(8) set up the loop device, which then goes away with the host's mount.
func (d spareDisk) mount(t *testing.T, h *host, dir string) {
	awaitDetached(t, d.dir, d.name)
	number := local(t, d.dir, `mount -t xfs -o loop "$1" spare; findmnt --noheadings --output MAJ:MIN spare`, d.name)
	h.run(t, fmt.Sprintf("mknod /dev/spare b %s; mkdir -p %s; mount /dev/spare %[2]s; rm /dev/spare", strings.Replace(number, ":", " ", 1), dir))
	local(t, d.dir, "umount spare")
}

// testMoveDisk follows docs/DISKS.md with a second disk, and leaves each server with its first.
func testMoveDisk(t *testing.T, l *lab, w *load) {
	from, to := l.server2, l.server3
	original, copied := l.newDisk(t, "original"), l.newDisk(t, "copied")
	original.mount(t, from, "/srv/disk2")
	l.useDisk(t, from)

	part(t, "Rsync", func(t *testing.T) {
		from.run(t, "distrifs hosts service; systemctl stop distrifs-chunkd")
		trueSize := from.diskUsage(t)
		copied.mount(t, from, "/mnt/new")
		from.run(t, "rsync -a /srv/disk2/ /mnt/new/; umount /srv/disk2 /mnt/new")
		copied.mount(t, from, "/srv/disk2")
		const slack = 16 << 20 // for what the load adds; one replica without holes takes 64 MiB
		if size := from.diskUsage(t); size < trueSize+2*slack {
			t.Fatalf("rsync has not filled the holes: %d bytes have become %d", trueSize, size)
		}
		w.awaitProgress(t)
		from.run(t, "systemctl start distrifs-chunkd")
		until(t, func() error {
			if size := from.diskUsage(t); size > trueSize+slack {
				return fmt.Errorf("the copy takes %d bytes, and the original %d", size, trueSize)
			}
			return nil
		})
		l.awaitStates(t, allOK)
		l.check(t)
	})
	part(t, "WithData", func(t *testing.T) {
		original.mount(t, to, "/srv/disk2")
		l.refuses(t, to, addDisk, "belongs to chunkserver", "to use its data", "to use its space")
		to.run(t, "umount /srv/disk2")
	})
	part(t, "Drained", func(t *testing.T) {
		for _, next := range []*host{from, to} {
			l.removeDisk(t, from)
			copied.mount(t, next, "/srv/disk2")
			l.useDisk(t, next)
		}
		l.removeDisk(t, to)
	})
}

func (h *host) diskUsage(t *testing.T) int {
	// du would fail if a file vanished meanwhile.
	size, err := strconv.Atoi(h.run(t, "sync -f /srv/disk2; df --block-size 1 --output=used /srv/disk2 | tail -n 1"))
	expect.NoError(t, err)
	return size
}

// useDisk adds /srv/disk2, and waits until the load has put two sparse replicas there.
func (l *lab) useDisk(t *testing.T, h *host) {
	l.dryRun(t, h, addDisk, "nothing has changed")
	h.do(t, addDisk, "This host is ready")
	h.await(t, "(( $(find /srv/disk2 -name 'chunk-*' -size +1M | wc -l) >= 2 ))")
}

func (l *lab) removeDisk(t *testing.T, h *host) {
	h.do(t, "distrifs decommission "+h.name+" --disk /srv/disk2")
	h.await(t, "distrifs status | grep '/srv/disk2 decommissioned: safe to remove'")
	h.run(t, "sed -i '\\|^DISTRIFS_DIR=/srv/disk2$|d' /etc/distrifs/chunkd.conf; systemctl reload distrifs-chunkd")
	h.await(t, "umount /srv/disk2")
}
