package mounting

import (
	"strings"
	"syscall"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func smallCluster(t *testing.T) *cluster.Cluster {
	return cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true})
}

// A container's volume and an automounter's trigger are mount points already.
func TestMountOnAMountPoint(t *testing.T) {
	t.Parallel()
	s := enter(t, smallCluster(t))
	s.run(`mount -t tmpfs tmpfs $dir; touch $dir/below
		mount -t distrifs $master $dir -o subtype=other
		test "$(findmnt -no FSTYPE $dir | xargs)" = "tmpfs fuse.other"
		test -z "$(ls $dir)"`)
	s.fails(32, `mount -t distrifs $master $dir`, "busy", "is mounted there")
	s.run(`/sbin/umount.distrifs $dir; test "$(ls $dir)" = below; umount $dir`)
}

// Only the automounter's process group can reach a mount point that is being mounted. TestAutomounters
// runs the real ones, where the kernel has autofs.
func TestTheMountLeavesTheCallersSessionLast(t *testing.T) {
	t.Parallel()
	s := enter(t, smallCluster(t))
	s.Master.Pause()
	job := s.start(`/sbin/mount.distrifs $master $dir -o dial-timeout=100s,log-file=$work/background.log & helper=$!
		until [ -e $work/background.log ]; do sleep 0.02; done
		keeper=$(pgrep -P $helper)
		until worker=$(pgrep -P $keeper); do sleep 0.02; done
		group() { cut -d' ' -f5,6 /proc/$1/stat; }
		for pid in $keeper $worker; do test "$(group $pid)" = "$(group $$)"; done
		echo dialing
		wait $helper
		for pid in $keeper $worker; do test "$(group $pid)" = "$pid $pid"; done
		umount $dir`)
	expect.Printed(t, job, cluster.JobLimit, "dialing")
	s.Master.Resume()
	job.Must()
}

func TestUmountNeedsNoServerIfAllIsSaved(t *testing.T) {
	t.Parallel()
	s := enter(t, smallCluster(t))
	s.run(`mount -t distrifs $master $dir -o no-leases; echo saved >$dir/file; sync $dir/file $dir`)
	s.Master.Pause()
	defer s.Master.Resume()
	if out := s.run(`sleep 1.1 # the root's attributes expire
		umount $dir; if findmnt $dir; then exit 1; fi`); out != "" {
		t.Errorf("umount said %q", out)
	}
}

func TestUmountSaysWhyItWaits(t *testing.T) {
	s := enter(t, smallCluster(t))
	s.run(`mount -t distrifs $master $dir; echo unsynced >$dir/file`)
	s.Chunkservers[0].Pause()
	const reason = "waiting until the cluster has stored the changes"

	interrupted := s.start(`exec /sbin/umount.distrifs $dir`)
	expect.Printed(t, interrupted, cluster.JobLimit, reason)
	interrupted.Signal(syscall.SIGTERM)
	if out, err := interrupted.Wait(cluster.JobLimit); err == nil || !strings.Contains(out, "is still mounted") {
		t.Errorf("an interrupted umount: %v: %s", err, out)
	}

	patient := s.start(`umount $dir`)
	expect.Printed(t, patient, cluster.JobLimit, reason)
	s.Chunkservers[0].Resume()
	patient.Must()
	if err := holds(s.Cluster, s.Mount(), "file", "unsynced\n"); err != nil {
		t.Error(err)
	}
}

// asUser begins a script in which the function user runs a command as nobody, who owns $dir and can
// reach the program and the FUSE device.
const asUser = `mount -t tmpfs -o mode=755 tmpfs /mnt; mkdir /mnt/sbin; dir=/mnt/mine
	install -d -o 65534 $dir
	mknod -m 666 /mnt/fuse c 10 229; mount --bind /mnt/fuse /dev/fuse
	cp /sbin/mount.distrifs /mnt/distrifs-mount
	ln -s /mnt/distrifs-mount /mnt/sbin/umount.fuse.distrifs
	mount -t overlay overlay -o lowerdir=/mnt/sbin:$(realpath /sbin) $(realpath /sbin)
	user() { setpriv --reuid 65534 --regid 65534 --clear-groups "$@"; }
	trap 'umount -i -l $dir 2>/dev/null || true' EXIT
	`

func TestAUserUnmountsTheirOwnMount(t *testing.T) {
	t.Parallel()
	s := enter(t, smallCluster(t))
	s.run(`mount -t distrifs $master $dir; chmod 777 $dir; umount $dir`)
	s.ShareCredentials(65534)
	s.run(asUser + `user /mnt/distrifs-mount $master $dir
		user sh -c "echo mine >$dir/file"
		if said=$(user sh -c "cd $dir; umount $dir" 2>&1); then exit 1; fi
		grep 'fuser -vm' <<<$said
		user umount $dir
		if findmnt $dir; then exit 1; fi

		user /mnt/distrifs-mount $master $dir
		user grep mine $dir/file
		user umount -l $dir
		if findmnt $dir; then exit 1; fi`)
}

func TestAutoUnmount(t *testing.T) {
	t.Parallel()
	s := enter(t, smallCluster(t))
	s.ShareCredentials(65534)
	s.run(asUser + `for as in env user; do
			$as /mnt/distrifs-mount -o auto_unmount $master $dir
			if [ $as = env ]; then mount -t distrifs none $dir -o remount,auto_unmount,noexec; fi
			worker=$($as getfattr --absolute-names --only-values -n system.distrifs.process $dir | cut -d' ' -f1)
			keeper=$(ps -o ppid= -p $worker | xargs)
			if [ $as = env ]; then # the keeper's replacement takes the job over
				first=$(pgrep -P $keeper -f auto-unmount)
				kill -KILL $keeper
				until keeper=$(pgrep -P $worker) && pgrep -P $keeper -f auto-unmount; do sleep 0.02; done
				kill -KILL $first; ls $dir
			fi
			kill -STOP $worker $keeper # either would replace the other
			kill -KILL $worker $keeper
			while findmnt $dir >/dev/null; do sleep 0.02; done
		done`)
}
