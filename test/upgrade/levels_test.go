package upgrade

import (
	"flag"
	"fmt"
	"os"
	"strconv"
	"testing"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/cluster"
)

var recordLevels = flag.Bool("record-levels", false, "write the missing fixtures of feature levels to testdata")

// levelScripts store what each level adds, and use it after an upgrade. They run in a directory of
// the mount whose remote path is $HERE. A fixture has those of its level and of all lower ones.
var levelScripts = []struct {
	level      proto.FeatureLevel
	store, use string
}{
	{9, `fallocate -l 64K reserved; fallocate -n -l 128K reserved`,
		`echo more >>reserved; sync reserved; test $(stat -c %b reserved) = 256`},
	{10, `
		for v in snapped snapped/nested limited trashed scheduled; do distrifs volume create $HERE/$v; done
		echo old | tee snapped/{changed,removed,renamed,nested/file} locked log
		ln snapped/changed snapped/link; setfattr -n user.key -v old snapped/changed
		distrifs snapshot create $HERE/snapped first
		echo new 1<>snapped/changed; setfattr -n user.key -v new snapped/changed
		distrifs snapshot create $HERE/snapped deleted
		rm snapped/removed snapped/nested/file; mv snapped/renamed snapped/moved
		distrifs snapshot create $HERE/snapped second
		distrifs snapshot delete $HERE/snapped deleted
		distrifs snapshot schedule $HERE/scheduled --every 1d --keep 37
		distrifs quota set $HERE/limited --bytes 64K
		distrifs quota set $HERE/limited --user 1234 --inodes 1
		touch limited/{a,b}; chown 1234 limited/a
		distrifs trash set $HERE/trashed --keep 3650d
		mkdir trashed/dir; echo kept >trashed/dir/file; rm -r trashed/dir
		chattr +i locked; chattr +a log`, `
		test "$(ls snapped/.snapshots | xargs)" = "first second"
		test "$(cat snapped/.snapshots/{first,second}/link | xargs)" = "old new"
		test "$(getfattr --only-values -n user.key snapped/.snapshots/first/link)" = old
		distrifs snapshot restore $HERE/snapped first
		test "$(cat snapped/{changed,link,removed,renamed,nested/file} | uniq)" = old
		distrifs snapshot schedule $HERE/scheduled | grep -w 37
		refused 'quota exceeded' fallocate -l 68K limited/b
		refused 'quota exceeded' chown 1234 limited/b
		if [ "$(find locked -mtime -3649)" ]; then # no trash keeps files for longer
			distrifs trash restore $HERE/trashed/dir; test $(<trashed/dir/file) = kept
		fi
		refused 'not permitted' rm locked
		refused 'not permitted' truncate -s 0 log; echo more >>log`},
	{11, `
		mkdir source; echo old >source/file; chattr +a source/file
		distrifs mirror $HERE/source $HERE/target --once
		echo new >>source/file`, `
		refused 'Read-only' touch target/new
		distrifs mirror verify $HERE/source $HERE/target
		distrifs mirror $HERE/source $HERE/target --once
		distrifs mirror promote $HERE/target
		test "$(xargs <target/file)" = "old new"
		refused 'not permitted' rm target/file`},
	{12, `
		mkdir -p parent/trashed; distrifs trash set $HERE/parent/trashed --keep 3650d
		echo kept | tee parent/trashed/{file,purged} removed-at; distrifs volume remove $HERE/parent/trashed --yes; rm -r parent
		distrifs trash purge $HERE/parent/trashed/purged
		mkdir tagged; echo old >tagged/file
		distrifs snapshot create $HERE/tagged s; echo new >>tagged/file; sync tagged/file
		until distrifs fsck --compare; do sleep 1; done
		mkdir closed; distrifs snapshot create $HERE/closed s; distrifs snapshot access $HERE/closed --users=none
		`, `
		distrifs snapshot create $HERE/tagged t; echo newer >>tagged/file
		test "$(cat tagged/.snapshots/{s,t}/file tagged/file | xargs)" = "old old new old new newer"
		if [ "$(find removed-at -mtime -3649)" ]; then
			refused 'gone for good' distrifs trash restore $HERE/parent/trashed; test $(<parent/trashed/file) = kept
		fi
		distrifs snapshot access $HERE/closed | grep 'closed to users'; test $(stat -c %a closed/.snapshots) = 500
		`},
	{13, `
		mkdir capped shared timed dissolved
		distrifs quota set $HERE/capped --total 64K
		head -c 32K /dev/zero >capped/file; distrifs snapshot create $HERE/capped s; rm capped/file
		distrifs quota set $HERE/shared --every-user --inodes 2
		distrifs snapshot schedule $HERE/timed --every 3650d --at '02:30 Europe/Berlin' --keep 2
		distrifs trash set $HERE/dissolved --keep 3650d
		echo kept | tee dissolved/{file,removed}; rm dissolved/removed
		distrifs volume dissolve $HERE/dissolved`, `
		refused 'quota exceeded' fallocate -l 36K capped/new
		for name in a b; do touch shared/$name; chown 1235 shared/$name; done
		touch shared/c; refused 'quota exceeded' chown 1235 shared/c
		distrifs snapshot schedule $HERE/timed | grep 'at 02:30 Europe/Berlin'
		ln dissolved/file linked
		if [ "$(find linked -mtime -3649)" ]; then
			distrifs trash restore $HERE/dissolved/removed; test $(<dissolved/removed) = kept
		fi`},
	{14, spareDiskScript + `
		distrifs decommission $node --disk $disk`, spareDiskScript + `
		distrifs status | grep "$disk decommission"
		distrifs decommission $node --disk $disk --cancel; test -z "$(distrifs status | grep $disk)"
		distrifs decommission $node --disk $disk`},
	{15, `
		mkdir -p spread/{1..40}; touch spread/{1..40}/file; distrifs snapshot create $HERE/spread s
		echo idle >tiered; sync tiered; distrifs policy set $HERE/tiered --replicas 2 --label ssd --cold-label hdd --after 7d
		`, `
		rm -r spread/{1..40}; test $(ls spread/.snapshots/s/*/file | wc -l) = 40
		distrifs policy get $HERE/tiered | grep 'cold-label "hdd" after 7d'; echo more >>tiered; sync tiered
		`},
	{16, `
		echo old >edited; sed -i s/old/new/ edited; echo closed >unsynced
		`, `
		test "$(cat edited unsynced | xargs)" = "new closed"; sed -i s/new/newer/ edited; sync .; grep -x newer edited
		`},
	{17, `
		echo old | tee saved emptied; sync saved emptied; echo new >saved; : >emptied
		for i in {1..3}; do printf 'x\n%.0s' {1..9000} >>appended; sync appended; done; echo 0 1<>appended; sync appended
		until distrifs status | grep 'nothing has changed since'; do sleep 1; done
		`, `
		test "$(cat saved emptied)" = new; echo newer >saved; sync saved; grep -x newer saved
		printf 'x\n%.0s' {1..9000} >>appended; sync appended; test "$(head -1 appended) $(wc -l <appended)" = "0 36000"
		`},
}

// spareDisk is a second disk of the first chunkserver, from level 14 on.
const (
	spareDisk       = "chunkserver-x"
	spareDiskScript = `
		read -r node disk < <(distrifs status --json |
			jq -r '.nodes[] | "\(.node) \(.disks[].path | select(endswith("` + spareDisk + `")))"')`
)

// equip gives the chunkservers the disks and labels that the scripts of a level need.
func (s *site) equip(level proto.FeatureLevel) {
	if first := s.Chunkservers[0]; level >= 14 {
		first.Args = append(first.Args, "--dir", s.path(spareDisk))
		adoptOrigin(s.t, s.path(spareDisk+"/origin"))
	}
	if level >= 15 { // two chunkservers for each tier
		for i, label := range []string{"ssd", "ssd", "hdd", "hdd"} {
			p := s.Chunkservers[i%len(s.Chunkservers)]
			p.Args = append(p.Args, "--label", label)
		}
	}
}

// scriptsUpTo joins the scripts of a level and of all lower ones.
func scriptsUpTo(level proto.FeatureLevel) (store, use string) {
	for _, l := range levelScripts {
		if l.level <= level {
			store, use = store+l.store+"\n", use+l.use+"\n"
		}
	}
	return store, use
}

// useLevels runs today's programs on what the scripts of a level have stored.
func (s *site) useLevels(m *cluster.Mount, level proto.FeatureLevel) {
	s.t.Helper()
	if _, use := scriptsUpTo(level); use != "" {
		for _, dir := range []string{"checkpointed", "logged"} {
			s.runLevelScript(m, cluster.Binary(s.t, "distrifs"), dir, use)
		}
	}
}

// runLevelScript runs a script in which distrifs is the given program.
func (s *site) runLevelScript(m *cluster.Mount, program, dir, script string) {
	s.t.Helper()
	if program = strconv.Quote(program); s.isolated {
		program = "nsenter --net=" + s.network.Host(s.t, "operator").NamespacePath() + " " + program
	}
	s.Shell(m.Path, fmt.Sprintf(`distrifs() { %s "$@"; }
		export LC_ALL=C DISTRIFS_MASTER=%s HERE=:/tree/%s
		refused() { ("${@:2}" 2>&1 || true) | grep "$1"; }
		mkdir -p ".${HERE#:}"; cd ".${HERE#:}"; set -x
		%s`, program, s.MasterList(), dir, script))
}

func TestEachLevelOpensWhole(t *testing.T) {
	cluster.NeedsRoot(t, "to change the fixtures' files")
	t.Parallel()
	if last := levelScripts[len(levelScripts)-1].level; last != newestLevel {
		t.Errorf("the scripts end at level %d, want %d", last, newestLevel)
	}
	for _, l := range levelScripts {
		t.Run(fmt.Sprint(l.level), func(t *testing.T) {
			t.Parallel()
			store, _ := scriptsUpTo(l.level)
			archive := fmt.Sprintf("testdata/levels/%d.tar.gz", l.level)
			if _, err := os.Stat(archive); os.IsNotExist(err) && *recordLevels {
				blankSite(t, loopbackLayout).recordLevel(l.level, store, archive)
			}
			s := unpackedSite(t, loopbackLayout, archive)
			s.equip(l.level)
			s.Restart()
			s.wantLevel(max(l.level, proto.OldestLevel))
			m := s.mount("client")
			s.wantManifest(m, s.read("manifest"))
			s.raiseLevel(newestLevel)
			s.useLevels(m, l.level)
			s.untilSuccess("fsck")
		})
	}
}

// recordLevel runs the script before and after a checkpoint, so that both formats hold its result.
func (s *site) recordLevel(level proto.FeatureLevel, script, archive string) {
	s.Master.Args = append(s.Master.Args, "--initial-feature-level", fmt.Sprint(level), "--lease-time", "2s", "--dead-after", "4s")
	s.equip(level)
	for _, dir := range []string{"checkpointed", "logged"} {
		s.Restart()
		m := s.mount("client")
		s.runLevelScript(m, cluster.Binary(s.t, "distrifs"), dir, script)
		s.write("manifest", s.manifest(m))
		m.Stop()
		s.Mount("--cache-dir", s.t.TempDir()).Stop() // the master logs a cache epoch
	}
	s.Master.Kill()
	s.Stop()
	s.Shell(s.Dir, "ls master/checkpoint-*; tar --numeric-owner --sort=name -cS manifest master chunkserver-? | gzip -9n >data.tar.gz")
	s.Command(".", "cp", s.path("data.tar.gz"), archive).Must()
}
