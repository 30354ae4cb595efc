package operators

import (
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

// test/sim has the mirror's own cases. These are about its command line.
func TestMirrorCommand(t *testing.T) {
	t.Parallel()
	cluster.NeedsProgram(t, "script")
	a := cluster.Start(t, cluster.Options{Open: true, Memory: true, Chunkservers: 1})
	b := cluster.Start(t, cluster.Options{Open: true, Memory: true, Chunkservers: 1})
	from, to := a.Mount(), b.Mount()
	awaitEntries := ""
	if cluster.WithoutLeases() { // a mount then keeps a removed name for a second
		awaitEntries = "sleep 1.1"
	}
	out := a.Shell(from.Path, `
		distrifs() { `+cluster.Binary(t, "distrifs")+` "$@"; }
		A=`+a.MasterList()+` B=`+b.MasterList()+` M=`+to.Path+`
		fails() {
			status=0; out=$(distrifs "${@:3}" 2>&1) || status=$?
			test $status = $1 && grep -qF -- "$2" <<<"$out" && test $(wc -l <<<"$out") = 1 || { echo "${*:3}: $status: $out"; exit 1; }
		}
		mkdir v; head -c 6M /dev/urandom >v/file
		fails 1 'expected SOURCE TARGET' mirror $A:/v
		fails 1 'unknown action' mirror stauts $A:/v
		fails 1 'exclude each other' mirror $A:/v $B:/copy --once --every 1m
		fails 1 '--keep must be' mirror $A:/v $B:/copy --keep 0
		fails 1 '--every must be' mirror $A:/v $B:/copy --every 0
		fails 1 'does not apply' mirror status $B:/copy --once
		fails 1 'not a remote path' mirror $A:/v /absent
		fails 2 'inside its source' mirror v $A:/v/copy
		fails 1 'has no mirror' mirror status v
		test ! -e $M/copy

		script -qec "`+cluster.Binary(t, "distrifs")+` mirror v $M/copy --once --rate 4M --keep 2" /dev/null
		cmp v/file $M/copy/.snapshots/mirror-*/file
		(! touch $M/copy/new) 2>&1 | grep Read-only >/dev/null
		fails 2 swapped mirror $B:/copy $A:/v
		fails 1 swapped mirror verify $B:/copy $A:/v
		fails 1 swapped mirror verify --repair $B:/copy $A:/v
		DISTRIFS_EVERY=5m distrifs mirror $A:/v $B:/copy/ --once --json
		distrifs mirror status --json $A:/v $B:/copy
		distrifs --master $A mirror status | grep "target *$B:/copy"
		(! echo n | script -qec "`+cluster.Binary(t, "distrifs")+` mirror v $M/copy --once --keep 1" /dev/null) | grep 'at least 1 of the 2 rounds'
		distrifs mirror verify --json v $M/copy
		fails 1 'applies only' mirror status v --repair
		distrifs mirror v $A:/near --once
		test $(distrifs --master $A mirror status | grep -c "^target *$A:/near") = 1
		distrifs mirror forget v $A:/near
		distrifs mirror verify --repair v $A:/near
		distrifs mirror forget v $A:/near
		distrifs mirror promote $M/copy
		touch $M/copy/new
		fails 0 'only its last round' mirror verify --repair v $M/copy
		fails 2 --undo-promotion mirror v $M/copy
		distrifs mirror v $M/copy --once --undo-promotion
		`+awaitEntries+`
		test ! -e $M/copy/new -a -e $M/copy/.snapshots/before-failback-*/new

		# A crash must not look like a refusal, after which the service stays down.
		mkdir w; ulimit -c 0
		`+cluster.Binary(t, "distrifs")+` mirror w $M/other >rounds 2>/dev/null &
		until test -s rounds; do kill -0 $!; sleep 0.1; done
		kill -SEGV $!; status=0; wait $! || status=$?
		test $status = 134

		distrifs mirror forget v
		test ! -e v/.snapshots`)
	for _, want := range []string{"\r[###", "MiB sent", "is now a volume", `"sent_bytes":0`, `"keep": 2`, `"snapshots": 2`, `"different": 0`, "it is writable"} {
		if !strings.Contains(out, want) {
			t.Errorf("the output lacks %q:\n%s", want, out)
		}
	}
}
