package chaos

import (
	"cmp"
	"flag"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
)

var (
	count   = flag.Int("chaos.faults", 4, "how many random faults happen; 0: one of each kind")
	length  = flag.Duration("chaos.time", 0, "how long random faults happen, instead of a number")
	seed    = flag.Uint64("chaos.seed", 1, "of the plan of faults; 0: any")
	masters = flag.Int("chaos.masters", 1, "how many masters there are: 1 or 3")
	only    = flag.String("chaos.only", "", "only kinds of faults whose name this matches (a regular expression)")
)

func TestMain(m *testing.M) {
	cluster.ShippedTimers()
	cluster.Main(m)
}

// Faults of all kinds happen to a cluster with programs working on it, and none of the
// programs sees an error or a wrong byte (G1 to G7).
func TestChaos(t *testing.T) {
	if *seed == 0 {
		*seed = 1 + rand.Uint64N(1e6)
	}
	if *masters != 1 && *masters != 3 {
		t.Fatalf("-chaos.masters is 1 or 3, not %d", *masters)
	}
	if *count < 0 || *length < 0 {
		t.Fatal("-chaos.faults and -chaos.time cannot be negative")
	}
	s := newStage(t, *seed)
	chosen := regexp.MustCompile(*only)
	p := newPlan(*seed, slices.DeleteFunc(slices.Clone(kinds), func(k *kind) bool { return !s.has(k.needs) || !chosen.MatchString(k.name) }))
	if len(p.kinds) == 0 {
		t.Fatalf("-chaos.only %q matches no kind of fault that can happen here", *only)
	}
	suffered := map[*kind]bool{}
	suffer := func(f fault) {
		s.suffer(f)
		suffered[f.kind] = true
	}
	for _, k := range p.kinds { // a short run is dealt only some kinds
		if k.needs == identities || k.needs == policies {
			suffer(newPlan(*seed, []*kind{k}).next())
		}
	}
	if *length == 0 {
		for range cmp.Or(*count, len(p.kinds)) {
			suffer(p.next())
		}
	}
	for end := time.Now().Add(*length); time.Now().Before(end); {
		suffer(p.next())
	}
	names := map[bool][]string{}
	for _, k := range kinds {
		names[suffered[k]] = append(names[suffered[k]], k.name)
	}
	s.say("kinds of faults that happened (%d): %s", len(names[true]), strings.Join(names[true], "; "))
	s.say("kinds of faults left out (%d): %s", len(names[false]), strings.Join(names[false], "; "))
	s.checkRenewals()
	s.finish()
}
