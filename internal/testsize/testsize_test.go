package testsize

import (
	"flag"
	"strconv"
	"testing"
)

// recorder notes what would have ended a test.
type recorder struct {
	testing.TB
	skips, failures int
}

func (r *recorder) Skip(...any)           { r.skips++ }
func (r *recorder) Fatalf(string, ...any) { r.failures++ }

func TestShortSelectsTheSmallSize(t *testing.T) {
	defer flag.Set("test.short", strconv.FormatBool(testing.Short()))
	for short, want := range map[string]struct{ seeds, skips int }{"true": {3, 2}, "false": {60, 0}} {
		flag.Set("test.short", short)
		r := &recorder{TB: t}
		Long(r)
		Timers(r)
		if seeds := Seeds(r, 3, 60); seeds != want.seeds || r.skips != want.skips || r.failures != 0 {
			t.Errorf("-short=%s: %d seeds, %d skips and %d failures; want %+v", short, seeds, r.skips, r.failures, want)
		}
	}
}

func seedsOfHelper(t testing.TB) int { return Seeds(t, 1, 2) }

func TestOnlyTheTestStatesItsSize(t *testing.T) {
	t.Run("subtest", func(t *testing.T) {
		r := &recorder{TB: t}
		if Seeds(r, 1, 2); r.failures != 0 {
			t.Error("a call from a closure in the test failed")
		}
		if seedsOfHelper(r); r.failures != 1 {
			t.Error("a call from a helper passed")
		}
	})
}

func TestBoundingSet(t *testing.T) {
	for status, want := range map[string]bool{
		"CapEff:\t0000000000000000\nCapBnd:\t000001ffffffffff\n": false,
		"CapEff:\t00000000a80425fb\nCapBnd:\t00000000a80425fb\n": true, // Docker's default
		"": false,
	} {
		if got := lacksSysAdmin([]byte(status)); got != want {
			t.Errorf("%q lacks CAP_SYS_ADMIN: %v, want %v", status, got, want)
		}
	}
}
