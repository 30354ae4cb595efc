package volumes

import (
	"fmt"
	"testing"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
)

func TestUsersHelpThemselvesThroughAMount(t *testing.T) {
	cluster.NeedsRoot(t, "to act as several users")
	s := newScene(t, cluster.Options{Secure: true, Chunkservers: 1})
	whole := s.Mount()
	s.Shell(whole.Path, "mkdir -m 700 private; mkdir -m 777 private/home; cp "+cluster.Binary(t, "distrifs")+" .")
	home := s.NewMount("-o", "inode32")
	home.Args[len(home.Args)-2] += ":/private/home"
	squashed := s.NewMount("--credentials", s.Join("squashed", auth.RoleClient, &pb.Export{Path: "/private/home", RootSquash: true}))
	for _, m := range []*cluster.Mount{home, squashed} {
		m.Launch()
		m.WaitReady()
	}
	sh := func(script string) {
		t.Helper()
		s.Shell(home.Path, fmt.Sprintf("export PATH=%q:$PATH WHOLE=%[1]q SQUASHED=%q\n", whole.Path, squashed.Path)+trashFunctions+`
			user() { setpriv --reuid $1 --regid $1 --groups $2 env -i PATH=$PATH "${@:3}"; }
			ann() { user 1001 50 "$@"; }; bob() { user 1002 60 "$@"; }
			`+script)
	}
	sh(`
		distrifs trash set . --keep 1h; distrifs snapshot create . monday
		distrifs quota set . --user 1001 --bytes 3M; distrifs quota set . --user 1002 --bytes 5M; distrifs quota set . --group 50 --bytes 7M
		out=$(ann distrifs quota get .); [[ $out = *"3.0 MiB"*"7.0 MiB"* && $out != *"5.0 MiB"* ]]
		fails "only your own" ann distrifs quota get . --user 1002
		says monday ann distrifs snapshot list .; distrifs snapshot access . --users=none
		fails "closed to users" ann distrifs snapshot list .
		says "purged 0 names" ann distrifs trash purge .; fails credentials ann distrifs quota set . --user 1001 --bytes 1T

		mkdir -m 770 team; chgrp 50 team
		ann bash -c 'mkdir -p team/d/e; cd team; touch d/e/{1..300}$(printf %0200d 0); echo text >d/f; chmod 0 d/e; echo 1 >g; rm g'
		before=$(describe team/d); rm -r team/d
		says "304 names" ann distrifs trash list .; test "$(bob distrifs trash list . --json)" = "[]"
		test "$(user 1001 60 distrifs trash list . --json)" = "[]"
		fails "not in the trash" ann distrifs trash restore absent; fails "permission denied" ann distrifs trash list $WHOLE/private/home
		says "would restore 303 names" ann distrifs trash restore team/d --dry-run; test ! -e team/d
		export -f user ann; fails read-only unshare -m bash -c 'mount -o remount,bind,ro . && ann distrifs trash restore team/d'
		fails "mounted read-only" unshare -m bash -c 'mount -o bind,ro team team && ann distrifs trash restore . --yes'
		mkdir aside; says "would restore" unshare -m bash -c 'mount -o bind,ro aside aside && ann distrifs trash restore team/d --dry-run'
		says "restored 303 names" ann distrifs trash restore team/d; test "$(describe team/d)" = "$before"
		mkdir roots; fails "permission denied" ann distrifs trash restore team/g --to roots/g
		test $(grep UntrashBelow $WHOLE/../master/audit.log | grep -c '"path":"/private/home/team/d"') = 1

		echo secret >roots/f; rm roots/f; anonymous() { env -i PATH=$PATH DISTRIFS_CREDENTIALS=none "$@"; }
		says roots/f anonymous distrifs trash list .; test "$(anonymous distrifs trash list $SQUASHED --json)" = "[]"
		fails "cannot tell the rights" anonymous setpriv --bounding-set -all distrifs trash list .`)
	if out, err := home.Restart(); err != nil {
		t.Fatal(out, err)
	}
	sh(`cd team; ann distrifs trash restore g --to d/g; test $(cat d/g) = 1`)

	// The paths that a listing prints lead back through the mount.
	sh(`
		rm -r team/d; says " /private/home/team/d/f" ann distrifs trash list .
		says "would restore" ann distrifs trash restore /private/home/team/d/ --dry-run
		ann distrifs trash restore /private/home/team/d/f; test -e team/d/f
		says "3.0 MiB" ann distrifs quota get /private/home
		for report in stat du space "volume info" "policy get"; do says /private/home distrifs $report /private/home; done
		fails "not a remote path" distrifs trash purge /private/home
		(cd /; ann distrifs --master ` + s.MasterList() + ` trash restore :/private/home/team/d/g --to :/private/home/h); test -e h`)
}

func TestAUserFindsTheSnapshotsOfTheirHome(t *testing.T) {
	cluster.NeedsRoot(t, "to act as several users")
	s := newScene(t, cluster.Options{Secure: true, Chunkservers: 1})
	m := s.Mount()
	s.Shell(m.Path, "cp "+cluster.Binary(t, "distrifs")+" .; export PATH=$PWD:$PATH\n"+trashFunctions+`
		ann() { setpriv --reuid 1001 --regid 1001 --clear-groups env -i PATH=$PATH "$@"; }
		mkdir -m 711 home; cd home; top=$PWD; distrifs snapshot create . early
		install -d -m 700 -o 1002 bob bob/guest; chown 1001 bob/guest; distrifs snapshot create . hidden
		mv bob/guest anne; ann mkdir anne/work; distrifs snapshot create . monday
		mv anne ann; distrifs snapshot create . tuesday
		cd ann; out=$(ann distrifs snapshot list .)
		[[ $out = *monday*" $top/.snapshots/monday/anne"*tuesday*" $top/.snapshots/tuesday/ann" ]]
		[[ $out != *early* && $out != *hidden* && $out != *bob* ]]
		ann bash -c 'rmdir work; mkdir work'; says "$top/.snapshots/tuesday/ann/work" ann distrifs snapshot list work
		says " /home/.snapshots/hidden/bob/guest" distrifs snapshot list .
		fails "permission denied" ann distrifs snapshot list ../bob`)
}
