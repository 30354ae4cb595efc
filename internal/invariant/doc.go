// Package invariant switches on the checks of what the packages' documentation promises, so that a
// test stops where an invariant breaks and not at some later symptom.
//
//	if invariant.Enabled() {
//		t.checkCompatible(ino)
//	}
//
// The checks are on in race builds, under the build tag "invariants", in the programs that the system
// tests link, and in a test that calls Enable. The simulation does that, so it needs no build of its
// own. Elsewhere a check costs the test of one global flag.
//
// A check changes nothing that the program can observe. It is for faults of our own code: bad input,
// damaged disks and misbehaving peers get errors.
//
// The package has no locks, and nothing blocks.
package invariant
