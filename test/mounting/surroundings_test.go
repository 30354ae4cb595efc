package mounting

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
)

func TestSuccessorKnowsTheMastersThatJoinedLater(t *testing.T) {
	s := newSceneOf(t, cluster.Options{Chunkservers: 1, Memory: true}, "-o", "io-timeout=20s")
	first, second := s.Master, s.NewMaster()
	second.Launch()
	s.WaitMasters()
	s.Tool("masters", "remove", first.Address).Must()
	s.Leader(first)
	first.Wait(cluster.JobLimit) // a removed master stops by itself
	s.must(os.WriteFile(s.a.Path+"/file", []byte("text"), 0o644))
	s.restart()
	s.a.Crash()
	s.holds(s.a, "file", "text")
}

// The mount covers the home directory, with the program, the log, the settings and the credentials.
func TestMountOverItsOwnFiles(t *testing.T) {
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true, Secure: true, MasterArgs: longLeases})
	m := c.NewMount()
	c.Shell(c.Dir, fmt.Sprintf(`home=%s master=%s real=%s credentials=%s`, m.Path, c.MasterList(), cluster.Binary(t, "distrifs-mount"), m.Credentials)+`
		export HOME=$home TMPDIR=$home/tmp LD_LIBRARY_PATH=$home/lib; unset XDG_CONFIG_HOME DISTRIFS_CREDENTIALS_PATH
		mkdir -p $home/.config/distrifs; cp -r $credentials $home/.config/distrifs/credentials; cp $real $home/covered
		echo DISTRIFS_IO_TIMEOUT=30s >$home/settings; ln -s $home link; ln -s $real installed; touch $home/log; ln $home/log log
		worker() { timeout -s KILL 30 getfattr --absolute-names --only-values -n system.distrifs.process $home | cut -d ' ' -f 1; }
		works() { test "$(timeout -s KILL 30 cat $home/file)" = text; }
		crash() { kill -9 $1; while test -L /proc/$1/fd/3; do sleep 0.01; done; works; }
		start() { (cd $home; PATH=$home/bin:$PATH "$@" $master $home); echo text >$home/file; sync $home/file; }
		dir=$PWD

		start $dir/installed --log-file $dir/link/log -o config=settings
		crash $(worker); timeout -s KILL 30 $real --restart $home; works; crash $(worker)
		ln -sf $home/covered installed
		(timeout -s KILL 30 $real --restart $home 2>&1 || true) | grep 'leads into the mount itself'
		test $(grep -c 'took over' log) = 3; test "$(ls -A $home)" = file
		umount -i -l $home

		start ./covered -o credentials=.config/distrifs/credentials,auto_unmount,log-file=log
		crash $(worker)
		kill -9 $(ps -o ppid= $(worker))
		timeout 30 sh -c 'until grep "has taken its place" log; do sleep 0.05; done'
		crash $(worker)
		umount -i -l $home`)
}

func procNumber(t *testing.T, pid int, file, key string) int {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
	_, rest, found := strings.Cut(string(text), key)
	if err != nil || !found {
		t.Fatalf("%s of process %d: %q, %v", file, pid, text, err)
	}
	n, _ := strconv.Atoi(strings.Fields(rest)[0])
	return n
}

// Without CAP_SYS_RESOURCE the keeper can only undo the adjustment that it was started with.
func TestOutOfMemoryKillerPrefersOthersToTheKeeper(t *testing.T) {
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true, Plain: true, Background: -1})
	m := c.NewMount()
	c.Shell(c.Dir, fmt.Sprintf(`f=%s; echo -e '#!/bin/sh\necho 500 >/proc/self/oom_score_adj; exec %s "$@"' >$f.new; chmod +x $f.new; mv $f.new $f`,
		m.Install(), cluster.Binary(t, "distrifs-mount")))
	m.Launch()
	m.WaitReady()
	lowest, _ := strconv.Atoi(strings.TrimSpace(c.Shell("/", `
		echo 500 >/proc/self/oom_score_adj
		for score in -1000 0 500; do if echo $score 2>/dev/null >/proc/self/oom_score_adj; then echo $score; break; fi; done 2>/dev/null`)))
	for range 2 {
		if keeper, worker := procNumber(t, m.Pid(), "oom_score_adj", ""), procNumber(t, m.Worker(), "oom_score_adj", ""); keeper != lowest || worker != 500 {
			t.Errorf("the keeper's adjustment is %d and the worker's %d; want %d and 500", keeper, worker, lowest)
		}
		cluster.Until(t, cluster.StartLimit, "the keeper is small", func() error {
			if size := procNumber(t, m.Pid(), "status", "VmRSS:"); size > 9<<10 {
				return fmt.Errorf("it has %d KiB", size)
			}
			return nil
		})
		m.Crash()
		m.WaitReady()
	}
}

// An idle worker looks at its keeper seldom, but always before it takes new work.
func TestIdleMountRestsAndStillStopsWithItsKeeper(t *testing.T) {
	s := newSceneOf(t, cluster.Options{Chunkservers: 1, Memory: true, Background: -1})
	s.must(s.create("file", "text").Close())
	switches := func() (sum int) {
		for _, pid := range []int{s.a.Pid(), s.a.Worker()} {
			threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
			for _, thread := range threads {
				sum += procNumber(t, pid, "task/"+thread.Name()+"/status", "\nvoluntary_ctxt_switches:")
			}
		}
		return sum
	}
	cluster.Until(t, cluster.StartLimit, "the mount rests for a second", func() error {
		before := switches()
		time.Sleep(time.Second)
		if n := switches() - before; n > 40 {
			return fmt.Errorf("it woke %d times", n)
		}
		return nil
	})
	s.a.Signal(syscall.SIGSTOP)
	cluster.Until(t, cluster.StopLimit, "the keeper is stopped", func() error {
		_, err := s.Command("/", "grep", "-q", "^State:.T", fmt.Sprintf("/proc/%d/status", s.a.Pid())).Wait(cluster.StopLimit)
		return err
	})
	call := s.Command("/", "mkdir", s.a.Path+"/dir")
	s.a.Pause()
	if call.Done() {
		t.Error("the worker of a stopped keeper has answered a call")
	}
	s.a.Resume()
	call.Must()
}
