package volumes

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
)

// trashScene is a cluster with two mounts.
type trashScene struct {
	scene
	one, other *cluster.Mount
	local      string
}

func newTrashScene(t *testing.T, o cluster.Options) *trashScene {
	cluster.NeedsRoot(t, "to act as several users")
	cluster.NeedsLeases(t)
	o.Open = true
	s := newScene(t, o)
	return &trashScene{s, s.Mount("-o", "allow_other"), s.Mount("-o", "allow_other"), t.TempDir()}
}

// trashFunctions are the shell functions of the scripts.
const trashFunctions = `
fails() { local want=$1 out; shift; if out=$("$@" 2>&1) || [[ $out != *"$want"* ]]; then echo "$*: want a failure with '$want', got: $out"; return 1; fi; }
says() { local want=$1 out; shift; if ! out=$("$@" 2>&1) || [[ $out != *"$want"* ]]; then echo "$*: want '$want', got: $out"; return 1; fi; }
describe() { (cd "$1"; find . ! -type d -printf '%p %y %m %U:%G %n %s %T@ %l\n' -o -printf '%p %m %U:%G %T@\n' | sort); }
same() { diff -r --no-dereference -x fifo "$1" "$2"; diff <(describe "$1") <(describe "$2"); }
as() { local id=$1; shift; setpriv --reuid "$id" --regid "$id" --clear-groups env HOME=/ XDG_CONFIG_HOME=/nonexistent "$@"; }
trap 'echo "failed: $BASH_COMMAND" >&2' ERR
`

// sh runs a script in the first mount. $OTHER is the second, and $LOCAL a local directory.
func (s *trashScene) sh(script string) string {
	s.t.Helper()
	bin := filepath.Dir(cluster.Binary(s.t, "distrifs"))
	return s.Shell(s.one.Path, fmt.Sprintf("export PATH=%q:$PATH DISTRIFS_MASTER=%q OTHER=%q LOCAL=%q\n", bin, s.MasterList(), s.other.Path, s.local)+trashFunctions+script)
}

// awaitReaper waits until only the trash keeps a removed file.
func (s *trashScene) awaitReaper(name string) {
	s.t.Helper()
	c := s.Client()
	cluster.Until(s.t, time.Minute, "the reaper has passed "+name, func() error {
		_, err := c.ListTrash(s.t.Context(), name, func(e *pb.TrashEntry) error {
			if _, err := c.GetAttr(s.t.Context(), proto.InodeID(e.Inode)); proto.KindOf(err) != proto.Stale {
				return fmt.Errorf("its attributes come with error %v", err)
			}
			return nil
		})
		if err != nil {
			time.Sleep(200 * time.Millisecond)
		}
		return err
	})
}

const makeTrashTree = `
mkdir -p tree/{a/b/c,empty,locked,sticky}
for i in $(seq 30); do echo $i >tree/a/f$i; done
head -c 2500000 /dev/urandom >tree/a/b/big; truncate -s 9M tree/sparse
ln tree/a/f1 tree/a/b/c/link; ln -s ../f2 tree/a/b/symlink; mkfifo tree/fifo
echo x >tree/locked/file; echo y >tree/$'odd \n\xff name'
chown -R 1234:5678 tree/a/b; chmod 4751 tree/a/f3; chmod 1777 tree/sticky; chmod 500 tree/locked
cp -a tree $LOCAL/copy
`

func TestRestoreAfterRemoval(t *testing.T) {
	s := newTrashScene(t, cluster.Options{})
	s.sh(`
		touch early; rm early; fails "trash is off" distrifs trash restore early
		says "keeps removed files for 24h" distrifs trash set :/ --keep 24h` + makeTrashTree + `
		same $OTHER/tree $LOCAL/copy
		(cd tree/a; rm -rf $OLDPWD/tree; distrifs trash restore :/tree; same $OLDPWD/tree $LOCAL/copy)
		same $OTHER/tree $LOCAL/copy
		rm -rf tree; test ! -e $OTHER/tree`)
	s.awaitReaper("/tree")
	s.Chunkservers[0].Kill()
	s.AddChunkserver()
	s.WaitAlive()
	s.WaitHealthy(time.Minute) // repair includes the trash
	s.Chunkservers[1].Kill()
	s.Chunkservers[2].Kill()
	s.sh(`
		says /tree/a/b/big distrifs trash list tree
		says '"path": "/tree/a/b/symlink"' distrifs trash list :/tree/a/b --json
		says "restored 44 names" distrifs trash restore tree
		same tree $LOCAL/copy; same $OTHER/tree $LOCAL/copy`)
}

func TestRestoreOfParts(t *testing.T) {
	s := newTrashScene(t, cluster.Options{})
	s.sh(`
		mkdir v; says "is now a volume" distrifs trash set v --keep 1h; cd v` + makeTrashTree + `
		rm -rf tree/*; distrifs trash restore tree; diff -r --no-dereference -x fifo tree $LOCAL/copy
		distrifs rm -r tree; distrifs trash restore tree/a/b/big
		test "$(find tree)" = "$(printf 'tree\ntree/a\ntree/a/b\ntree/a/b/big')"
		distrifs trash restore tree; diff -r --no-dereference -x fifo tree $LOCAL/copy

		rm -r tree/a; touch tree/a; fails "restore /v/tree/a: " distrifs trash restore tree/a
		fails "own volume" distrifs trash restore tree/a --to ../outside
		distrifs trash restore tree/a --to a.old; diff -r --no-dereference a.old $LOCAL/copy/a

		save() { echo $1 >new; mv new doc; }
		save 1; save 2; then=$(date --iso-8601=ns | tr , .); save 3; save 4
		says "(replaced)" distrifs trash list doc
		fails "never overwrites" distrifs trash restore doc
		distrifs trash restore doc --to last; distrifs trash restore doc --at $then --to earlier
		test "$(cat doc last earlier | xargs)" = "4 3 2"

		exec 3>log; echo a >&3; rm log; distrifs trash restore log; echo b >&3; test "$(xargs <$OTHER/v/log)" = "a b"
		exec 4<log; rm log; says "purged 1 name" distrifs trash purge log; test "$(xargs <&4)" = "a b"
		fails "not in the trash" distrifs trash restore log

		fails "missing --keep" distrifs trash set tree; fails "--keep" distrifs trash set tree --keep soon
		fails "3650 days" distrifs trash set tree --keep 9999d; ln doc tree/still-no-volume
		fails "future" distrifs trash restore doc --at 2200-01-01; fails "applies only" distrifs trash list . --to x
		distrifs trash set . --keep 0; until [ "$(distrifs trash list . --json)" = "[]" ]; do sleep 0.2; done
		distrifs fsck`)
}

func TestRestoreIntoADirectoryThatWasMadeAgain(t *testing.T) {
	s := newTrashScene(t, cluster.Options{})
	s.sh(`
		distrifs trash set :/ --keep 1h` + makeTrashTree + `
		whole() { diff -r --no-dereference -x fifo tree $LOCAL/copy; }
		rm -rf tree; mkdir tree; distrifs trash restore tree; whole
		fails "--to" distrifs trash restore tree
		then=$(date --iso-8601=ns | tr , .)
		rm -rf tree/a; mkdir -p tree/a/b; distrifs trash restore tree --at $then; whole
		rm -rf tree/a; mkdir tree/a; echo newer >tree/a/f9; fails --yes distrifs trash restore tree/a
		test "$(ls tree/a)" = f9; fails "missing: /tree/a/f9: " distrifs trash restore tree/a --yes
		test $(cat tree/a/f9) = newer; echo 9 >tree/a/f9; whole`)
}

func TestMessagesNameTheCause(t *testing.T) {
	s := newTrashScene(t, cluster.Options{})
	s.sh(`
		mkdir -p plain w p/v/sub; touch file w/f p/v/f; ln -s plain link
		distrifs trash set plain --keep 0; ln file plain/still-no-volume
		distrifs trash set w --keep 1h; distrifs volume remove w --yes; test "$(distrifs trash list w 2>&1 >/dev/null)" = "2 names"
		fails "nothing of it is in the trash" distrifs trash list nope
		fails "nothing of it is in the trash" distrifs trash purge nope
		distrifs snapshot create p/v one
		fails "remove /p: " distrifs rm -r p; fails "snapshots first" distrifs rm -r p/v; test -e p/v/f
		fails "snapshot delete" distrifs rm -r p/v/.snapshots/one
		fails "remove /p/v/sub: " distrifs volume remove p/v/sub
		says " /p/v/.snapshots/one/sub" distrifs snapshot list p/v/sub
		fails ": a schedule can keep at most" distrifs snapshot schedule p/v --every 1h --keep 99999
		fails "/file: not a directory" distrifs volume create file; says /p/v distrifs quota get p/v/f
		fails "the path is empty" distrifs rm -r ''; fails "symbolic link" distrifs rm -r link/`)
}

func TestUsersRestoreOnlyTheirOwn(t *testing.T) {
	s := newTrashScene(t, cluster.Options{})
	s.sh(`
		distrifs trash set :/ --keep 1h; chmod 777 .; cp $(which distrifs) .; PATH=.:$PATH
		as 1001 sh -c 'mkdir -m 700 private; echo secret >private/file; echo public >file; rm -r private file'
		test "$(as 1002 distrifs trash list :/ --json)" = "[]"
		fails "not in the trash" as 1002 distrifs trash restore :/private/file --to :/stolen
		says "purged 0" as 1002 distrifs trash purge :/
		as 1001 distrifs trash restore :/private; test "$(stat -c %u:%a private) $(cat private/file)" = "1001:700 secret"

		mkdir -m 777 mixed; mkdir mixed/roots; touch mixed/roots/file mixed/free
		fails "roots/file" as 1002 distrifs rm -r :/mixed
		test "$(find mixed | xargs)" = "mixed mixed/roots mixed/roots/file"`)
}

func TestRestoreIsChargedToTheQuota(t *testing.T) {
	s := newTrashScene(t, cluster.Options{})
	s.sh(`
		mkdir -p v/d; distrifs trash set v --keep 1h; distrifs quota set v --bytes 3M
		head -c 2M /dev/urandom | tee $LOCAL/first >v/d/first; rm -r v/d
		head -c 2M /dev/zero >v/second; says "2.0 MiB, 2 names" distrifs volume info v
		fails "quota" distrifs trash restore v/d; test ! -e v/d
		rm v/second; distrifs trash restore v/d; cmp v/d/first $LOCAL/first
		distrifs fsck`)
}

func TestALowerLimitSaysWhatItDeletes(t *testing.T) {
	s := newTrashScene(t, cluster.Options{})
	s.sh(`
		mkdir v; distrifs trash set v --keep 1h
		head -c 2M /dev/zero >v/large; rm v/large; sync v
		fails "give a unit" distrifs trash set v --keep 1h --max 10; says large distrifs trash list v
		test -z "$(distrifs trash set v --keep 1h --max 2M 2>&1 >/dev/null)"
		says "warning: this setting deletes 1 name (2.0 MiB)" distrifs trash set v --keep 1h --max 1M
		mkdir w; distrifs trash set w --keep 1h; touch w/f; rm w/f; sync w
		says "warning: this setting deletes 1 name" distrifs trash set w --keep 0
		says "changed the trash of /w" distrifs events`)
}

func TestVolumeRemove(t *testing.T) {
	s := newTrashScene(t, cluster.Options{})
	s.sh(`
		distrifs trash set :/ --keep 1h` + makeTrashTree + `
		fails "not a volume" distrifs volume remove tree; fails "root cannot" distrifs volume remove :/
		distrifs volume create tree; distrifs snapshot create tree/empty s
		fails "snapshots first" distrifs volume remove tree; same tree $LOCAL/copy
		distrifs snapshot delete tree/empty s
		says "removed the volume /tree and everything in it" distrifs volume remove tree; test ! -e tree; test ! -e $OTHER/tree
		distrifs trash restore tree; same tree $LOCAL/copy; says /tree/empty distrifs volume list
		distrifs fsck`)
}

func TestTrashGivesWayWhenTheClusterIsFull(t *testing.T) {
	s := newTrashScene(t, cluster.Options{DiskBytes: 96 << 20})
	s.sh(`
		distrifs trash set :/ --keep 1h
		size=$(( $(df -k --output=avail . | tail -1) / 10 ))
		fill() { dd if=/dev/zero of=$1 bs=${size}K count=$2 conv=fsync status=none; }
		kept() { distrifs trash list :/ 2>/dev/null | grep -o 'old.$' | xargs; }
		for i in 1 2 3 4 5 6 7; do fill old$i 1; rm old$i; done
		fails "No space" fallocate -l $((20 * size))K huge; test "$(kept)" = "old1 old2 old3 old4 old5 old6 old7"
		fill new 5; [[ $(kept) != old1* && $(kept) = *"old5 old6 old7" ]]
		before=$(kept); fallocate -l $((2 * size))K reserved; [[ $(kept) != "$before" && $(kept) = *old7 ]]
		distrifs trash restore old7; cmp -n ${size}K old7 /dev/zero`)
}

func TestTrashOfAnExport(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Secure: true, Memory: true})
	c.Tool("mkdir", "-p", ":/home/team/a/b/c", ":/home/other").Must()
	c.Tool("trash", "set", ":/", "--keep", "1h").Must()
	credentials := c.Join("tenant", auth.RoleClient, &pb.Export{Path: "/home/team"})
	tenant := func(args ...string) *cluster.Job { return c.Tool(append(args, "--credentials", credentials)...) }
	c.Tool("rm", "-r", ":/home/other").Must()
	tenant("rm", "-r", ":/home/team/a").Must()
	if out := tenant("trash", "list", ":/home/team").Must(); !strings.Contains(out, " /home/team/a/b/c/\n") || strings.Contains(out, "other") {
		t.Errorf("the export lists:\n%s", out)
	}
	for _, args := range [][]string{{"trash", "purge", ":/home/team"}, {"trash", "restore", ":/home/other", "--to", ":/home/team/x"}} {
		if out, err := tenant(args...).Wait(cluster.JobLimit); err == nil {
			t.Errorf("%v succeeded: %s", args, out)
		}
	}
	tenant("trash", "restore", ":/home/team/a/b").Must()
	c.Tool("stat", ":/home/team/a/b/c").Must()
}

// The leader dies when each job has begun.
func TestJobsSurviveAFailover(t *testing.T) {
	s := newTrashScene(t, cluster.Options{Masters: 3})
	s.sh(`
		distrifs trash set :/ --keep 1h
		d=tree; for i in $(seq 150); do d+=/d; mkdir -p $d; touch $d/f{1..20}; done
		describe tree >$LOCAL/before`)
	c, deepest := s.Client(), "/tree"+strings.Repeat("/d", 150)
	for _, step := range []struct {
		args    []string
		watched string
		exists  bool
	}{
		{[]string{"rm", "-r", ":/tree"}, deepest + "/f1", false},
		{[]string{"trash", "restore", ":/tree", "--at", time.Now().Format(time.RFC3339Nano)}, "/tree/d", true},
	} {
		leader, job := s.Leader(), s.Tool(step.args...)
		for !job.Done() {
			if _, err := c.Lstat(s.t.Context(), step.watched); (err == nil) == step.exists {
				break
			}
		}
		leader.Kill()
		t.Logf("%s was over before the failover: %v", step.args[0], job.Done())
		job.Must()
		leader.Launch()
		s.WaitMasters()
		if !step.exists {
			s.sh("test ! -e tree")
		}
	}
	s.sh("diff <(describe $OTHER/tree) $LOCAL/before; distrifs fsck")
}
