package operators

import (
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

// The fast tier is too small for the data, which is written all the same.
func TestTiers(t *testing.T) {
	t.Parallel()
	cluster.NeedsRoot(t, "for small disks")
	r := newReader(t, cluster.Options{Chunkservers: 4, Labels: []string{"ssd", "hdd"}, ChunkSize: 1 << 20, DiskBytes: 64 << 20})
	const helpers = `tier() { distrifs files --json :/projects/$1 | jq -r '[.files[].chunks[].tier] | unique | join(" ")'; }
		on() { test "$(tier $1)" = $2; }
		await() { for _ in $(seq 300); do "$@" && return; sleep 0.2; done; distrifs files :/projects; false; }
		warns() { (distrifs health --json || true) | grep $1 >/dev/null; }
		tiers() { distrifs policy set -r :/projects --replicas 2 --label ssd --cold-label hdd --after $1; }
		`
	r.prepare(helpers + `mkdir projects; distrifs policy set :/projects --replicas 2 --label hdd
		echo old | tee projects/{old,older,again,snapped}; sync projects/*
		tiers 7d
		echo new 1<>projects/again; sync projects/again
		distrifs snapshot create :/projects s; echo new 1<>projects/snapped
		await on again fast; await on snapped fast; on old cold`)
	r.awaits("docs/POLICIES.md#tiers")
	r.prepare(helpers + `head -c 80M /dev/urandom | tee projects/large | sha1sum >sum; sync projects/large
		tier large | grep cold; tier large | grep fast
		await warns fast_tier_unavailable
		distrifs cat :/projects/large | sha1sum -c sum
		rm projects/large; tiers 0s; await on again cold; await on snapped cold
		test "$(cd projects; cat old again snapped .snapshots/s/snapped | xargs)" = "old new new old"`)
}
