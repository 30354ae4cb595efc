package volumes

import (
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

func TestDestroyingCommandsWarnAskAndFollowNoSymlink(t *testing.T) {
	cluster.NeedsProgram(t, "script")
	s := newTrashScene(t, cluster.Options{Chunkservers: 1})
	s.sh(`
		answer() { echo $1 | script -qec "distrifs ${*:2}" /dev/null; }
		silent() { test -z "$(distrifs "$@" 2>&1 >/dev/null)"; }
		mkdir -p v/own s gone; ln -s v link; ln -s s slink; ln -s $PWD/v $LOCAL/link
		distrifs trash set v --keep 3d; distrifs trash set v/own --keep 3d; silent trash set v --keep 2d
		head -c 1M /dev/zero | tee v/{live,old,own/old} >/dev/null; rm v/old v/own/old
		silent trash set v --keep 1d; silent trash set link --keep 2d

		fails "the volume /v with its 2 names (1.0 MiB); the trash keeps them for 2d" answer n volume remove v
		fails "2 names (2.0 MiB) from the trash of /v" answer n trash purge v
		fails "deletes 1 name (1.0 MiB)" answer n trash set v --keep 2s
		fails "deletes 1 name (1.0 MiB)" answer '' trash set v --keep 0
		fails "deletes 1 name (1.0 MiB)" answer no trash set v --keep 2d --max 1M
		for path in link link/ link/./ :/link :/link// :/link/. $LOCAL/link; do
			fails "symbolic link" distrifs volume remove $path; fails "symbolic link" distrifs trash set $path --keep 1d
		done
		for path in link/ link/. :/link/.; do fails "symbolic link" distrifs trash purge $path; fails "symbolic link" distrifs trash restore $path; done
		says "purged 0" distrifs trash purge link
		says "2 names; the trash of /v keeps removed files for 48h" distrifs trash list v; test -e v/live

		distrifs snapshot schedule s --every 1s --keep 10
		until [ $(ls s/.snapshots | wc -l) -ge 2 ]; do sleep 0.1; done 2>/dev/null
		silent snapshot schedule s --every 1s --keep 1000
		fails "symbolic link" distrifs snapshot schedule slink --every 1s --keep 1
		distrifs snapshot schedule s --every 1s --remove
		fails "--keep 1 deletes" answer n snapshot schedule s --every 1s --keep 1; says "no schedule" distrifs snapshot schedule s
		says "warning: --keep 1 deletes" distrifs snapshot schedule s --every 1s --keep 1

		distrifs trash restore v/old; says "purged 1 name" answer y trash purge v; says "removed the volume" answer n volume remove v --yes
		distrifs volume create gone; says "removed the volume" answer n volume remove gone
		for event in "removed the volume /v$" "purged the trash of /v$" "restored /v/old from the trash"; do
			test $(distrifs events | grep -c "$event") = 1
		done`)
}

func TestDryRunsChangeNothing(t *testing.T) {
	s := newTrashScene(t, cluster.Options{Chunkservers: 1})
	s.sh(`
		mkdir -p v/d/e v/ro; echo 1 | tee v/{same,changed,removed,moved,d/e/f,ro/f} >/dev/null; ln -s v link
		distrifs trash set v --keep 1h; distrifs snapshot create v s; cp -a v $LOCAL/copy
		exec 3>>$OTHER/v/changed; echo 2 >&3; rm -r v/removed v/d; mv v/moved v/renamed; touch v/new
		test "$(distrifs snapshot diff v s | xargs)" = "M ./ M changed - d/ - d/e/ - d/e/f + new - removed R moved -> renamed"
		exec 3>&-; before=$(describe v)
		out=$(distrifs snapshot restore v s --dry-run | xargs)
		test "$out" = "M ./ M changed + d/ + d/e/ + d/e/f R renamed -> moved - new + removed would restore /v to s, with 8 changes"
		says "/v/x/e/f" distrifs trash restore v/d --to v/x --dry-run; says "would restore 3 names" distrifs trash restore v/d/e/f --dry-run
		says "would ask first" distrifs trash restore v --dry-run --json
		fails "own volume" distrifs trash restore v/d --to elsewhere --dry-run
		test "$(describe v) $(ls v/.snapshots)" = "$before s"; says "4 names" distrifs trash list v

		mkdir v/nested; distrifs volume create v/nested; chattr +i v/changed
		for reason in 'refused: "changed": it is immutable' 'refused: "nested": this volume'; do fails "$reason" distrifs snapshot restore v s --dry-run; done
		rmdir v/nested; chattr -i v/changed
		distrifs quota set v --inodes $(find v | wc -l); fails "refused: check the quotas" distrifs snapshot restore v s --dry-run
		fails "quota" distrifs trash restore v/d --dry-run; distrifs quota set v --inodes none
		test $(distrifs events | grep -c restor) = 0

		fails "symbolic link" distrifs snapshot restore link/ s
		distrifs snapshot restore v s; same v $LOCAL/copy; says 'began to restore /v to the snapshot "s"' distrifs events`)
}

func TestSnapshotsOfTheWholeCluster(t *testing.T) {
	s := newScene(t, cluster.Options{Chunkservers: 1})
	s.says("snapshot list", "no volume at or below / has snapshots")
	s.says("mirror status --json", "[]")
	s.says("mkdir -p :/teams/red :/teams/blue")
	for _, name := range []string{"a", "b", "c"} {
		s.says("snapshot create :/teams/red " + name)
	}
	s.says("snapshot list :/teams", "/teams has no snapshots; volumes below it have snapshots: /teams/red")
	s.refuses("snapshot schedule :/teams/blue --at 02:30 --every 1h --keep 7", "whole days")
	s.Tool("snapshot", "schedule", ":/teams/blue", "--at", "2:30 Europe/Berlin", "--keep", "7").Must()
	s.says("snapshot list", "/teams/red a", "/teams/blue 1d at 02:30 Europe/Berlin 7 active")
	s.says("snapshot list --json", `"volume": "/teams/red"`)
	s.says("snapshot schedule --json", `"at": "02:30"`, `"path": "/teams/blue"`)
	s.says("snapshot schedule :/teams/blue --at none --keep 7", "1d 7 active")
	s.refuses("snapshot delete :/teams/red a absent", `no snapshot named "absent"`)
	s.says("snapshot delete :/teams/red a c a", "deleted /teams/red/.snapshots/a deleted /teams/red/.snapshots/c")
	s.says("snapshot delete :/teams/red b --json", `{ "name": "b"`)
}
