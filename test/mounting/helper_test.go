package mounting

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func TestMountAndUmountByType(t *testing.T) {
	t.Parallel()
	s := enter(t, cluster.Start(t, cluster.Options{}))
	for _, fstype := range []string{"distrifs", "fuse.distrifs"} {
		s.run(`mount -t ` + fstype + ` $master $dir -o noatime,nosuid,io-timeout=30s,read-ahead=2MiB,hard,_netdev,x-systemd.automount
			echo hello >$dir/file # the mount answers as soon as mount has returned
			test "$(findmnt -no SOURCE,FSTYPE $dir | xargs)" = "$master fuse.distrifs"
			for option in rw noatime nosuid allow_other default_permissions; do
				findmnt -no OPTIONS $dir | tr , '\n' | grep -x "$option" >/dev/null || { echo "no $option"; exit 1; }
			done
			umount $dir
			! findmnt $dir; test -z "$(ls $dir)"`)
	}
	s.run(`mount -v -t distrifs -o ro,fsname=name,subtype=sub $master:/ $dir | grep "mounted on" >/dev/null
		test "$(findmnt -no SOURCE,FSTYPE $dir | xargs)" = "name fuse.sub"
		! touch $dir/new 2>$work/error; grep -q Read-only $work/error
		umount -i $dir`)
}

func TestFstab(t *testing.T) {
	t.Parallel()
	s := enter(t, cluster.Start(t, cluster.Options{}))
	fstab := s.Master.Address + "  " + s.dir + "  distrifs  defaults,_netdev,nofail,x-systemd.requires=network-online.target,io-timeout=30s,strict-direct,comment=ours  0  0\n"
	expect.NoError(t, os.WriteFile(filepath.Join(s.Dir, "fstab"), []byte(fstab), 0o644))
	s.run(`mount -a -T $work/fstab
		echo hello >$dir/file
		mount -a -T $work/fstab # it is there already
		test "$(findmnt -n $dir | wc -l)" = 1
		mount -T $work/fstab -o remount,ro $dir # with the options of fstab once more
		! touch $dir/new 2>/dev/null
		mount -T $work/fstab -o remount,rw $dir; touch $dir/new
		umount $dir`)
}

func TestExitCodes(t *testing.T) {
	t.Parallel()
	s := enter(t, cluster.Start(t, cluster.Options{}))
	s.fails(1, `mount -t distrifs $master $dir -o nosuid,nonsense`, "mount.distrifs: ", `"nonsense"`, "unknown option")
	s.fails(1, `mount -t distrifs $master $dir -o io-timeout=soon`, `"io-timeout=soon"`)
	s.fails(1, `mount -t distrifs $master $dir -o read-ahead`, `"read-ahead"`)
	s.fails(1, `mount -t distrifs a/b $dir`, `invalid source "a/b"`)
	s.fails(1, `/sbin/mount.distrifs $master`, "MOUNTPOINT")
	s.fails(1, `/sbin/mount.distrifs $master $dir -X`, "-X")
	s.fails(1, `/sbin/mount.distrifs -N /no/namespace $master $dir`, "/no/namespace")
	s.fails(32, `mount -t distrifs localhost:1 $dir -o dial-timeout=200ms`, "connect to master localhost:1")
	s.fails(32, `/sbin/mount.distrifs $master $dir/none`, "mkdir -p")
	s.fails(32, `/sbin/mount.distrifs $master:/none $dir`, "none")
	s.fails(32, `/sbin/umount.distrifs $dir`, "unmount "+s.dir)
	s.run(`/sbin/mount.distrifs -f $master $dir -o ro; ! findmnt $dir
		/sbin/mount.distrifs -sn $master $dir -o rw,nonsense
		findmnt $dir`)
	s.fails(32, `/sbin/mount.fuse.distrifs $master $dir`, "busy", s.dir)
	s.fails(32, `cd $dir; /sbin/umount.fuse.distrifs $dir`, "busy", "fuser -vm "+s.dir)
	s.run(`cd $dir; /sbin/umount.fuse.distrifs -r $dir; ! touch new 2>/dev/null`)
	s.run(`umount $dir`)
}

func TestAnInterruptedMountLeavesNothing(t *testing.T) {
	t.Parallel()
	s := enter(t, cluster.Start(t, cluster.Options{}))
	s.Master.Pause()
	out := s.run(`log=$work/background.log
		/sbin/mount.distrifs $master $dir -o dial-timeout=100s,log-level=debug,log-file=$log & pid=$!
		until [ -e $log ]; do sleep 0.02; done
		kill -TERM $pid
		code=0; wait $pid || code=$?
		echo "code $code"`)
	s.Master.Resume()
	if !strings.Contains(out, "code 8\n") || strings.Count(out, "\n") != 2 {
		t.Errorf("a mount that was interrupted: %s", out)
	}
	s.run(`! findmnt $dir; test -z "$(ls $dir)"`)
}

func TestInAnotherNamespace(t *testing.T) {
	t.Parallel()
	s := enter(t, cluster.Start(t, cluster.Options{}))
	helper := filepath.Join(s.Dir, "installed/sbin/mount.distrifs")
	s.Command("/", helper, "-N", s.ns, s.Master.Address, s.dir).Must()
	s.run(`echo hello >$dir/file`)
	if left, err := os.ReadDir(s.dir); err != nil || len(left) > 0 {
		t.Errorf("outside of the namespace: %v, %v", left, err)
	}
	if out, err := s.Command("/", helper, "-N", s.ns, s.Master.Address, s.dir).Wait(cluster.JobLimit); err == nil || err.Error() != "exit status 32" {
		t.Errorf("a second one: %v, %s", err, out)
	}
	s.Command("/", filepath.Join(s.Dir, "installed/sbin/umount.distrifs"), "-N", s.ns, s.dir).Must()
	s.run(`! findmnt $dir`)
}

func TestSetIDsAndDevices(t *testing.T) {
	t.Parallel()
	s := enter(t, cluster.Start(t, cluster.Options{}))
	// whoami runs the set-uid copy of id as nobody.
	const whoami = `setpriv --reuid 65534 --regid 65534 --clear-groups $dir/id -u`
	s.run(`mount -t distrifs $master $dir -o suid,dev
		cp $(command -v id) $dir/id; chmod 4755 $dir/id
		mknod $dir/null c 1 3; chmod 666 $dir/null
		test "$(` + whoami + `)" = 0; echo gone >$dir/null
		mount -o remount,nosuid,nodev $dir
		test "$(` + whoami + `)" = 65534
		! cat $dir/null 2>$work/error; grep -q "Permission denied" $work/error
		mount -o remount,suid,dev,noexec $dir
		! $dir/id 2>/dev/null; cat $dir/null
		umount $dir
		mount -t distrifs $master $dir -o users,suid
		! $dir/id 2>/dev/null; ! cat $dir/null 2>/dev/null
		umount $dir`)
}

func TestSuidAndDevOnlyWhenAskedFor(t *testing.T) {
	t.Parallel()
	s := enter(t, smallCluster(t))
	s.run(`PATH=$work/installed/bin:$PATH
		has() { local got=$(findmnt -no VFS-OPTIONS $dir | grep -Eo 'nosuid|nodev' | xargs); [ "$got" = "$1" ] || { echo "line $BASH_LINENO: $got"; exit 1; }; }
		gives() { has "$1"; umount $dir; }
		fstab() { echo "$1 $dir/ $2 $3" >$work/fstab; }
		export LIBMOUNT_FSTAB=$work/fstab
		distrifs-mount $master $dir; gives "nosuid nodev"
		distrifs-mount $master $dir -o dev,suid; gives ""
		mount -t distrifs $master $dir -o defaults; has "nosuid nodev"
		mount -o remount,ro $dir; has "nosuid nodev"
		mount -o remount,suid $dir; has nodev
		mount -o remount,rw $dir; gives nodev
		mount -vt distrifs -odev,suid,nosuid $master $dir; gives nosuid

		fstab $master distrifs defaults
		mount $dir; has "nosuid nodev"
		mount -o remount,ro $dir; gives "nosuid nodev"
		mount --options=suid $dir; gives nodev
		fstab $master distrifs defaults,suid,dev
		mount -a; has ""
		mount -o remount,ro $dir; gives ""
		mount -o nodev --target $dir; gives nodev
		mount -t distrifs $master $dir; gives "nosuid nodev" # it does not read fstab

		[ -x /sbin/mount.fuse ] || exit 0
		fstab $work/installed/bin/distrifs-mount#$master fuse defaults
		mount $dir; gives "nosuid nodev"
		mount -o dev $dir; gives nosuid
		fstab $work/installed/bin/distrifs-mount#$master fuse suid
		mount $dir; gives nodev
		mount.fuse distrifs-mount#$master $dir; gives "nosuid nodev"
		mount.fuse distrifs-mount#$master $dir -o suid; gives nodev`)
}

func TestAnImmutableDirectoryCanBeMountedOn(t *testing.T) {
	t.Parallel()
	s := enter(t, smallCluster(t))
	s.run(`mount -t tmpfs none $dir; dir=$dir/bare; mkdir $dir
		chattr +i $dir || exit 0 # tmpfs has the flag from Linux 6.0
		mount -t distrifs $master $dir; echo text >$dir/file; umount $dir
		if touch $dir/file; then exit 1; fi`)
}

func TestAMountByHandIsANetworkMount(t *testing.T) {
	t.Parallel()
	s := enter(t, smallCluster(t))
	s.run(`export LIBMOUNT_UTAB=$work/utab; dir="$dir/a b"; mkdir "$dir"
		recorded() { findmnt --mtab -no OPTIONS "$dir" | tr , '\n' | grep -E '^(_netdev|x-)' | xargs; }
		echo "SRC=nas:/ TARGET=/nfs ROOT=/ OPTS=_netdev" | tee $work/others >$work/utab
		for options in rw _netdev; do
			mount -t distrifs $master "$dir" -o $options,x-ours; test "$(recorded)" = "_netdev x-ours"
			umount "$dir"; cmp $work/others $work/utab
		done
		for round in 1 2; do
			$work/installed/bin/distrifs-mount $master "$dir"; test "$(recorded)" = _netdev
			/sbin/umount.distrifs "$dir"; test $(wc -l <$work/utab) = 2
		done`)
}
