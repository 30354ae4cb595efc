package mounting

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
)

var rounds = flag.Int("rounds", 50, "restarts, and kills, that the programs run through")

// Each script does one step in a loop, with its number in $i, until $stop exists. A step that may
// change something goes through try: in the test of crashes it may fail, and otherwise it must not.
var programs = map[string]string{
	"fio": `job="--size=8m --bs=64k --rw=randwrite --verify=crc32c --verify_fatal=1 --verify_state_save=0 --minimal"
		fio --name=kept $job --rw=randread --readonly >/dev/null
		try fio --name=new$((i % 2)) $job --randseed=$i --end_fsync=1 --ioengine=$([ $((i % 3)) = 0 ] && echo libaio || echo psync) --iodepth=4 || true`,
	"git": `git fsck --no-progress --no-dangling --connectivity-only
		rm -f .git/index.lock .git/HEAD.lock .git/refs/heads/*.lock || true
		if try sh -c "seq $i 2000 >file$((i % 20)) && git add . && git commit -qm $i"; then git rev-parse HEAD >>$acked; fi`,
	"sqlite": `if try sqlite3 -bail db "pragma journal_mode = $([ $((i / 10 % 2)) = 0 ] && echo wal || echo delete)" \
			"insert into t select $i, randomblob(3000) from generate_series(1, 20)"; then echo $i >>$acked; fi`,
}

// SQLite calls a database malformed when a read fails with EIO (SQLITE_IOERR_CORRUPTFS), so only the
// check at the end can tell whether it is.
const loop = `set -euo pipefail; stop=$1 acked=$2 crashes=$3
	try() {
		said=$("$@" 2>&1) && return
		if [ $crashes = false ] || grep -E 'verify|corrupt|not connected' <<<$said; then echo "$*: $said"; exit 1; fi
		return 1
	}
	for ((i = 0; ; i++)); do
		[ ! -e $stop ] || break
		%s
	done
	echo $i`

// underLoad does something to the mount many times while real programs use it.
func underLoad(t *testing.T, crashes bool, disturb func(*scene)) {
	for _, program := range []string{"fio", "git", "sqlite3"} {
		cluster.NeedsProgram(t, program)
	}
	s := newScene(t)
	s.Shell(s.a.Path, `mkdir fio git sqlite; touch lock
		(cd fio; fio --name=kept --size=8m --bs=64k --rw=randwrite --verify=crc32c --verify_state_save=0 --end_fsync=1)
		(cd git; git init -q; git config user.name test; git config user.email test@example.com; git config gc.auto 0; git commit -qm first --allow-empty)
		sqlite3 sqlite/db 'create table t (i, data)'`)
	stop, acked := filepath.Join(s.Dir, "stop"), func(name string) string { return filepath.Join(s.Dir, name+".acked") }
	jobs := map[string]*cluster.Job{}
	for name, step := range programs {
		jobs[name] = s.Command("/", "env", "-C", filepath.Join(s.a.Path, name), "bash", "-c", fmt.Sprintf(loop, step), name, stop, acked(name), fmt.Sprint(crashes))
	}
	holder, rival := s.open(s.a, "lock", unix.O_RDWR), s.open(s.b, "lock", unix.O_RDWR)
	s.must(tryFlock(holder))
	random := rand.New(rand.NewPCG(1, 2))
	for round := range *rounds {
		time.Sleep(time.Duration(random.Int64N(int64(300 * time.Millisecond))))
		disturb(s)
		for name, job := range jobs {
			if job.Done() {
				t.Fatalf("%s ended in round %d: %s", name, round, job.Output())
			}
		}
		s.fails("the rival's flock", tryFlock(rival), unix.EAGAIN)
		if s.write(holder, 0, "mine"); crashes {
			s.must(holder.Sync())
		}
	}
	s.must(os.WriteFile(stop, nil, 0o644))
	for name, job := range jobs {
		t.Logf("%s: %s steps", name, strings.TrimSpace(job.Must()))
	}
	s.Shell(s.b.Path, fmt.Sprintf(`cd git; git fsck --no-progress --no-dangling; test -s %[1]s
		test -z "$(comm -23 <(sort %[1]s) <(git rev-list HEAD | sort))"
		cd ../sqlite; test "$(sqlite3 db 'pragma integrity_check')" = ok; test -s %[2]s
		test -z "$(comm -23 <(sort %[2]s) <(sqlite3 db 'select i from t group by i having count(*) = 20' | sort))"`, acked("git"), acked("sqlite")))
}

func TestProgramsThroughRestarts(t *testing.T) { underLoad(t, false, (*scene).restart) }

func TestProgramsThroughCrashes(t *testing.T) {
	underLoad(t, true, func(s *scene) { s.a.Crash() })
}
