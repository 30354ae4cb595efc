package volumes

import (
	"fmt"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/test/cluster"
)

// The mount's token may not manage volumes, and the users have no credentials at all.
func TestUsersHelpThemselvesInTheirHomes(t *testing.T) {
	cluster.NeedsRoot(t, "to act as several users")
	s := newScene(t, cluster.Options{Secure: true, Chunkservers: 1, Memory: true})
	m := s.Mount("--credentials", s.Join("workstation", auth.RoleClient, nil))
	sh := func(script string) string {
		t.Helper()
		return s.Shell(m.Path, fmt.Sprintf("export PATH=%q:$PATH TOP=%q\n", s.Dir, m.Path)+trashFunctions+callerFunctions+script)
	}
	s.Command("/", "install", cluster.Binary(t, "distrifs"), s.Dir).Must()
	sh(`install -d -m 711 home; install -d -m 700 -o 1001 home/ann; install -d -m 700 -o 1002 home/bob
		distrifs quota set home --every-user --bytes 4M; distrifs trash set home --keep 1h --max 5M
		ann bash -ec 'cd home/ann; head -c 1M /dev/urandom >thesis; head -c 64K /dev/urandom | tee draft >old; sync .; rm draft old'
		bob bash -ec 'cd home/bob; head -c 3M /dev/urandom >secret; sync .'
		touch home/ann/notice home/formerly-bob; rm home/ann/notice home/formerly-bob; distrifs snapshot create home monday`)

	t.Log("bob's deletions push out only his own files")
	sh(`bob bash -ec 'cd home/bob; for n in 1 2 3 4 5 6 7; do head -c 1M /dev/urandom >secret$n; sync secret$n; rm secret$n; done'`)
	cluster.Until(t, cluster.JobLimit, "the trash to give way", func() error {
		if got := oneLine(sh("bob distrifs space home/bob")); !strings.Contains(got, "3.0 MiB 4.0 MiB /home, user 1002") ||
			strings.Contains(sh("bob distrifs trash list home/bob"), "secret3") {
			return fmt.Errorf("bob has %s", got)
		}
		return nil
	})

	// Nothing that ann sees may change with what bob has.
	const reports = `cd home/ann
		for command in 'quota get' space 'snapshot list' 'trash list' 'trash restore --dry-run'; do
			for path in . .. ../bob/x; do
				for format in '' --json; do ann distrifs $command $path $format 2>&1 || echo failed; done
			done
		done
		for command in 'quota get . --user 1002' 'quota get . --group 50' 'trash list ../bob' 'trash list ../bob/secret7' 'trash purge ../bob'; do
			ann distrifs $command 2>&1 || echo failed
		done`
	before := sh(reports)
	sh(`says "purged 4 names" bob distrifs trash purge home/bob
		bob bash -ec 'cd home/bob; truncate -s 8K secret; mkdir more; touch more/gone; rm more/gone'
		touch home/another; rm home/another; chgrp 50 home/bob/secret`)
	if after := sh(reports); after != before || strings.Contains(after, "formerly") {
		t.Errorf("ann learns of bob from the difference between\n%s\nand\n%s", before, after)
	}
	for _, want := range []string{
		"Of 1.0 MiB 4.0 MiB 2 - /home, user 1001 (default)", "1.0 MiB 128 KiB /home, user 1001",
		m.Path + "/home/.snapshots/monday/ann", "64 KiB /home/ann/draft",
	} {
		if got := strings.ReplaceAll(oneLine(before), "- 4.0 MiB - - /home, default for each user ", ""); !strings.Contains(got, want) {
			t.Errorf("ann does not see %q in\n%s", want, before)
		}
	}

	t.Log("snapshots and the trash")
	sh(`cd home/ann; ann cmp thesis ../.snapshots/monday/ann/thesis; fails denied ann ls ../.snapshots/monday/bob
		says $TOP/home/.snapshots/monday/ann ann distrifs snapshot list; says $TOP/home/.snapshots/monday/ann ann distrifs snapshot list --json
		says "restored 1 name" ann distrifs trash restore draft
		ann mkdir sub; ann touch sub/f; ann rm sub/f; ann ln -s sub link; fails "symbolic link" ann distrifs trash purge link/.
		export -f ann user says fails
		unshare -m bash -ec 'mount --bind -o ro sub sub; fails "read-only" ann distrifs trash purge sub; says "purged 1 name" ann distrifs trash purge .'
		says sub/f ann distrifs trash list .; says "still has 1 name" ann distrifs trash purge .; says notice ann distrifs trash list .
		ann distrifs trash purge ..; says more/gone bob distrifs trash list $TOP/home/bob
		says "purged the trash of /home/ann, as user 1001" distrifs --master ` + s.MasterList() + ` events`)

	t.Log("each traces only their own calls")
	sh(`exec 8<home/ann/thesis 9<home/bob/secret; flock 8; flock 9
		(exec 8<&- 9<&-; ann flock home/ann/thesis true & bob flock home/bob/secret true & wait) &
		for file in ann/thesis bob/secret; do
			until seen=$(cd home/${file%/*}; ${file%/*} distrifs trace . --slower 0); grep -q "unfinished.*/$file" <<<"$seen"; do sleep 0.05; done
		done
		seen=$(ann distrifs trace home/ann --slower 0 --json); [[ $seen = */thesis* && $seen != *secret* && $seen != *1002,* ]]
		exec 8<&- 9<&-; wait`)

	t.Log("the default quota does not stop root from restoring for a user who has room")
	sh(`cd home; distrifs quota set . --user 1001 --bytes 100M
		ann dd if=/dev/urandom of=ann/video bs=1M count=5 status=none
		distrifs trash set . --keep 1h; distrifs snapshot create . tuesday
		rm ann/video; distrifs trash restore ann/video; cmp ann/video .snapshots/tuesday/ann/video
		rm ann/video; cp -a --reflink=never .snapshots/tuesday/ann/video ann; cmp ann/video .snapshots/tuesday/ann/video
		rm ann/video; distrifs snapshot restore . tuesday; cmp ann/video .snapshots/tuesday/ann/video
		distrifs snapshot clone . tuesday clone; cmp ann/video clone/ann/video
		fails "quota exceeded" chown 1002 ann/video`)
}
