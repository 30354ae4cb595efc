package coherence

import (
	"errors"
	"os"
	"syscall"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// Nothing is closed or synced before the snapshot, and every descriptor goes on writing after it.
func TestSnapshotHasDirtyDataOfAllMounts(t *testing.T) {
	cluster.NeedsLeases(t)
	c, a, b := two(t)
	c.Shell(c.Dir, `
		a=`+a.Path+`/v b=`+b.Path+`/v
		snapshot() { `+cluster.Binary(t, "distrifs")+` snapshot "$1" "$a" "$2"; }
		mkdir $a want
		snapshot create empty
		head -c 3M /dev/urandom | tee want/big >$a/big
		exec 3<>$a/big 4>>$a/log 5>>$b/log 6>$b/new
		for round in 1 2 3; do
			echo "a$round" | tee -a want/log >&4
			echo "b$round" | tee -a want/log >&5
			head -c 100K /dev/urandom | tee -a want/new >&6
			echo "over$round" | dd of=want/big bs=6 seek=$((round - 1)) conv=notrunc status=none
			echo "over$round" >&3
			mkdir want/d$round $b/d$round
			touch want/d$round/{1..20} $b/d$round/{1..20}
			snapshot create s$round
			cp -r want want$round
		done
		echo late >&3; echo late >&4; echo late >&5; echo late >&6
		rm -r $b/d1
		snapshot delete s2
		for v in $a $b; do
			diff -r want1 $v/.snapshots/s1
			diff -r want3 $v/.snapshots/s3
			test "$(ls $v/.snapshots | xargs)" = "empty s1 s3"
			test "$(tail -n 3 $v/log | xargs)" = "b3 late late"
		done`)
	c.Tool("fsck").Must()
}

func TestLockedVolumeRefusesOpenDescriptorsOfAllMounts(t *testing.T) {
	cluster.NeedsLeases(t)
	c, a, b := two(t)
	c.Tool("volume", "create", ":/v").Must()
	var files []*os.File
	writeAll := func(want error) {
		t.Helper()
		for _, f := range files {
			if _, err := f.WriteString("x"); !errors.Is(err, want) {
				t.Fatalf("write to %s: got %v, want %v", f.Name(), err, want)
			}
		}
	}
	for _, path := range []string{a.Path + "/v/a", b.Path + "/v/b"} {
		f, err := os.Create(path)
		expect.NoError(t, err)
		defer f.Close()
		files = append(files, f)
	}
	writeAll(nil)
	unlock, err := c.Client().LockVolume(t.Context(), "/v")
	expect.NoError(t, err)
	writeAll(syscall.EROFS)
	c.Shell(a.Path, `test $(cat v/a v/b) = xx; cp v/b copy; (touch v/c 2>&1 || true) | grep Read-only >/dev/null`)
	expect.NoError(t, unlock(t.Context()))
	writeAll(nil)
	c.Shell(b.Path, `test $(cat v/a v/b) = xxxx`)
}
