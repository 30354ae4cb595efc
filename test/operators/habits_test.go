package operators

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// script runs lines of bash with distrifs on the path and a cache directory of its own. In it,
// "fails TEXT COMMAND..." expects an error that contains TEXT, and "is A B" expects equality.
func script(t *testing.T, c *cluster.Cluster, lines string) {
	t.Helper()
	c.Shell(c.Dir, fmt.Sprintf(`PATH=%s:$PATH; export XDG_CACHE_HOME=$PWD/cache
		is() { [ "$1" = "$2" ] || { echo "got $1, want $2"; exit 1; }; }
		fails() { local out; if out=$("${@:2}" 2>&1) || [[ $out != *"$1"* ]]; then echo "${*:2}: $out; want $1"; exit 1; fi; }
		set -x
		%s`, filepath.Dir(cluster.Binary(t, "distrifs")), lines))
}

func TestPathsInsideAMount(t *testing.T) {
	c := cluster.Start(t, cluster.Options{Memory: true, Open: true})
	a, b := c.Mount("-o", "fsname=other,subtype=other"), c.Mount("-o", "inode32")
	script(t, c, "mkdir "+a.Path+"/sub; sync "+a.Path)
	sub := c.NewMount()
	sub.Args[len(sub.Args)-2] += ":/sub"
	sub.Launch()
	sub.WaitReady()
	// No --master: each path finds its cluster.
	script(t, c, fmt.Sprintf(`A=%s B=%s SUB=%s RO=%s OUT=$PWD/out; mkdir $OUT
		distrifs mkdir -p $A/d/e/f
		echo one >$A/d/file
		is "$(distrifs cat $B/d/file)" one
		is "$(cd $A/d/e; distrifs ls ..)" $'e\nfile'
		distrifs policy set $A/d --replicas 2
		distrifs policy get $B/d | grep 'replicas 2'
		distrifs df $A; distrifs du $A/d; distrifs stat $A/d/file

		echo two | distrifs cp - $SUB/two
		is "$(cat $A/sub/two)" two
		distrifs cp -r $SUB $OUT; is "$(cat $OUT/${SUB##*/}/two)" two
		fails 'same file' distrifs cp $A/sub/two $SUB/two
		fails refusing distrifs rm -r $SUB
		fails root distrifs rm -r $A

		# A symlink means what it means on this machine, not what it means in the cluster.
		ln -s $A/d/file $A/absolute; ln -s /d/file $A/dangling; ln -s /d $A/nowhere; ln -s $A/d/e $A/dir
		is "$(distrifs cat $A/absolute)" one
		fails 'no such file' distrifs cat $A/dangling
		fails 'no such file' distrifs rm $A/nowhere/file
		fails refusing distrifs rm -r $A/dir/
		distrifs mv $SUB/two $A/dir; test -f $A/d/e/two
		distrifs rm $A/absolute $A/dir; test -f $A/d/file -a -d $A/d/e
		fails read-only distrifs rm $RO/d/file

		# Another mount moves the working directory, and gives its old name to a new one.
		mkdir $A/cwd; echo mine >$A/cwd/f; cd $A/cwd
		mv $B/cwd $B/d/moved; mkdir $B/cwd; echo other >$B/cwd/f
		is "$(distrifs cat f)" mine
		distrifs rm f; test -f $B/cwd/f -a ! -e $B/d/moved/f

		fails 'not a remote path' distrifs ls $OUT`, a.Path, b.Path, sub.Path, c.Mount("-o", "ro").Path))
}

func TestPathInsideAMountOfAnExport(t *testing.T) {
	c := cluster.Start(t, cluster.Options{Memory: true, Secure: true})
	c.Tool("mkdir", "-p", ":/team/data", ":/data").Must()
	m := c.Mount("-o", "credentials="+c.Join("team", auth.RoleClient, &pb.Export{Path: "/team"}))
	script(t, c, fmt.Sprintf(`M=%s
		distrifs mkdir $M/data/as-admin
		DISTRIFS_CREDENTIALS_PATH=$PWD/none distrifs mkdir $M/data/as-mount
		is "$(distrifs ls %s:/team/data)" $'as-admin\nas-mount'`, m.Path, c.MasterList()))
}

func TestAllCommandsChooseTheSameCluster(t *testing.T) {
	c, other := cluster.Start(t, cluster.Options{Memory: true, Secure: true}), cluster.Start(t, cluster.Options{Memory: true, Open: true})
	m := c.Mount("-o", "credentials="+c.Join("lent", auth.RoleAdmin, nil))
	script(t, c, fmt.Sprintf(`cd %s; mkdir d; sync .; cd d; HERE=%s OTHER=%s
		# The mount lends its credentials, with which the other cluster would be refused.
		SEARCH=$DISTRIFS_CREDENTIALS_PATH DISTRIFS_CREDENTIALS_PATH=/nonexistent
		is "$(distrifs ls)" d
		distrifs df | grep -F ${HERE%%%%,*}
		distrifs masters | grep -F ${HERE%%%%,*}
		is "$(distrifs ls --master $OTHER 2>&1)" ''
		is "$(DISTRIFS_MASTER=$OTHER distrifs ls 2>&1)" ''

		distrifs mkdir -p :/v/sub $OTHER:/v/sub; test -d ../v/sub
		distrifs snapshot create :/v s; distrifs snapshot create $OTHER:/v s
		distrifs snapshot delete :/v s 2>&1 | grep -F "for good (in the cluster at $HERE)"
		DISTRIFS_MASTER=$OTHER distrifs snapshot delete :/v s 2>&1 | grep -F "for good (in the cluster at $OTHER)"
		distrifs volume remove :/v 2>&1 | grep -F "for good (in the cluster at $HERE)"
		is "$(distrifs ls $OTHER:/v)" sub

		# A directory that is gone still tells its cluster.
		distrifs rm -r :/d
		DISTRIFS_CREDENTIALS_PATH=$SEARCH distrifs masters | grep -F ${HERE%%%%,*}`, m.Path, c.MasterList(), other.MasterList()))
}

func TestViewerIsToldWhyDfIsRefused(t *testing.T) {
	c := cluster.Start(t, cluster.Options{Memory: true, Secure: true})
	script(t, c, fmt.Sprintf(`export DISTRIFS_MASTER=%s; V=%s
		fails 'has the role viewer' distrifs df --credentials $V
		DISTRIFS_CREDENTIALS_PATH=$V fails 'has the role viewer' distrifs df`, c.MasterList(), c.Join("watcher", auth.RoleViewer, nil)))
}

func TestHabitualFlagsAndErrors(t *testing.T) {
	c := cluster.Start(t, cluster.Options{Memory: true, Open: true})
	script(t, c, `export DISTRIFS_MASTER=`+c.MasterList()+`
		distrifs mkdir -p :/d/sub
		head -c 1536 /dev/zero | distrifs cp - :/d/big
		distrifs ls -lh :/d | grep ' 1.5K .* big$'
		is "$(distrifs ls -a :/d)" $'.\n..\nbig\nsub'
		is "$(distrifs ls -d :/d)" /d
		is "$(distrifs ls -1tr :/d)" $'sub\nbig'
		distrifs ls -laR :/d | grep -c ' big$' | grep -x 1
		distrifs df -h | grep Avail
		distrifs masters | grep leader
		is "$(distrifs sessions --json | head -c 1)" '{'
		is "$(distrifs version)" "$(distrifs --version)"
		fails 'stat /x\x1b[31m\a: not found' distrifs stat $':/x\e[31m\a'
		distrifs rm -R :/d

		# The reader has closed the pipe before the command starts.
		exec {closed}> >(:); wait $!
		for command in status 'status --json' events health fsck sessions masters df 'stat :/' 'policy get :/' feature-level; do
			distrifs $command >&$closed 2>errors || true
			is "$(<errors)" ''
		done`)
}

func TestFileCommandsContinueAfterAnError(t *testing.T) {
	cluster.NeedsRoot(t, "to act as another user")
	c := cluster.Start(t, cluster.Options{Memory: true, Open: true})
	script(t, c, fmt.Sprintf(`export DISTRIFS_MASTER=%s; M=%s
		cp $(which distrifs) $M/distrifs
		mkdir -p $M/t/{a,b,c}; touch $M/t/{a,b,c}/f; chown -R 1234 $M/t; chown 0 $M/t/b; chmod 700 $M/t/b
		cd $M; user() { setpriv --reuid 1234 --regid 1234 --clear-groups ./distrifs "$@"; }
		fails /t/c: user ls -R :/t
		fails 'remove /t/b: permission denied' user rm -r :/t
		is "$(ls t)" b
		fails '/t/b' distrifs ls -d 127.0.0.1:%d:/ :/t/b`, c.MasterList(), c.Mount().Path, cluster.FreePort(t)))
}

func TestNothingListening(t *testing.T) {
	c := cluster.Bare(t)
	address := fmt.Sprint("127.0.0.1:", cluster.FreePort(t))
	jobs := map[string]*cluster.Job{}
	for _, line := range []string{
		"status", "health", "doctor", "top", "events", "locks", "files --lost", "decommission 1 --disk /d", "web login", "masters", "masters transfer x", "df", "fsck", "sessions",
		"policy get :/", "rebalance", "decommission 1", "feature-level", "identities", "token create --role client", "ca rotate",
		"secure", "backup " + c.Dir + "/b", "quarantine", "ls", "cat :/f", "cp :/f " + c.Dir, "mv :/a :/b",
		"join " + auth.NewJoinToken(auth.RoleClient).Text(),
	} {
		jobs[line] = c.Command("/", cluster.Binary(t, "distrifs"), append(strings.Fields(line), "--master", address)...)
	}
	for line, job := range jobs {
		if out, err := job.Wait(cluster.JobLimit); err == nil || !strings.Contains(out, "no master is listening at "+address+" (connection refused)") {
			t.Errorf("%s: %v: %s", line, err, out)
		}
	}
}

func TestCommandsRememberTheOtherMasters(t *testing.T) {
	c := cluster.Start(t, cluster.Options{Masters: 3, Memory: true})
	first := "export DISTRIFS_MASTER=" + c.Master.Address + "\n"
	script(t, c, first+"distrifs mkdir :/kept")
	c.Master.Kill()
	c.Leader(c.Master)
	script(t, c, first+`is "$(distrifs ls)" kept
		distrifs masters | grep leader
		XDG_CACHE_HOME=$PWD/empty fails 'state of the cluster is unknown' distrifs health

		# The remembered addresses now belong to another cluster.
		sed -i 's/"cluster":"[^"]*"/"cluster":"another"/g' cache/distrifs/masters.json
		fails 'no master is listening' distrifs rm -r :/kept
		echo damaged >cache/distrifs/masters.json
		fails 'no master is listening' distrifs ls`)
}

func TestUpWarnsThatTheMountHidesFiles(t *testing.T) {
	l := newLocal(t)
	expect.NoError(t, os.WriteFile(filepath.Join(l.mount, "Makefile"), nil, 0o644))
	if out := l.must("up", "--detach", "--dir", l.dir, "--mount", l.mount, l.portFlag(), "--chunkservers", "1"); !strings.Contains(out, "is not empty") {
		t.Errorf("no warning: %s", out)
	}
}
