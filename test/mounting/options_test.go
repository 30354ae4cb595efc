package mounting

import (
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

func TestGenericOptions(t *testing.T) {
	t.Parallel()
	s := enter(t, cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true}))
	s.run(`printf '\xef\xbb\xbfDISTRIFS_IO_TIMEOUT="2 min"\r\nDISTRIFS_OPTIONS=noexec,nodev\r\n' >$work/conf
		mount -t distrifs $master $dir -o strictatime,nodiratime,lazytime,sync,nosymfollow,iversion,nomand,silent,config=$work/conf
		shown() { findmnt -no OPTIONS $dir | tr , '\n' | grep -x $1; }
		for option in nodiratime lazytime sync nosymfollow noexec; do shown $option; done
		getfattr -n system.distrifs.mount $dir | grep dirsync | grep io-timeout=2m0s
		mkdir $dir/d; echo text >$dir/f; cp $dir/f $dir/d/f; ln -s d/f $dir/link
		if cat $dir/link; then exit 1; fi
		atimes() { sleep 0.02; ls $dir/d >/dev/null; stat -c %x $dir/d; }
		test "$(atimes)" = "$(atimes)"
		/sbin/mount.distrifs none $dir -o remount,strictatime,async,diratime,io-timeout=2min
		if shown sync; then exit 1; fi
		grep text $dir/link
		test "$(atimes)" != "$(atimes)"
		umount $dir`)
}

// Overlayfs finds the origin of a copy by its file handle, once the kernel has forgotten the name.
func TestOverlayOutlastsTheKernelsCaches(t *testing.T) {
	t.Parallel()
	s := enter(t, cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true}))
	s.run(`mount -t distrifs $master $dir; cd $work; mkdir merged $dir/{lower,upper,work}; echo one >$dir/lower/f
		overlay() { mount -t overlay overlay -o lowerdir=$dir/lower,upperdir=$dir/upper,workdir=$dir/work merged; }
		overlay; echo two >>merged/f; umount merged $dir
		mount -t distrifs $master $dir; overlay
		for again in 1 2 3; do test "$(xargs <merged/f)" = 'one two'; done
		umount merged $dir`)
}

func TestOverlayUpperLayer(t *testing.T) {
	t.Parallel()
	s := enter(t, cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true}))
	s.run(`mount -t distrifs $master $dir; cd $work
		mkdir -p lower/d merged $dir/upper $dir/work; echo one >lower/f; echo two >lower/g; touch lower/d/x
		overlay() { mount -t overlay overlay -o lowerdir=lower,upperdir=$dir/upper,workdir=$dir/work merged; }
		overlay
		mv merged/f merged/moved; echo more >>merged/moved; rm -r merged/g merged/d; mkdir merged/d
		umount merged
		test "$(stat -c '%F %t:%T' $dir/upper/f)" = 'character special file 0:0'
		overlay
		test "$(cd merged; find . | sort | xargs; xargs <moved)" = $'. ./d ./moved\none more'
		umount merged $dir`)
}
