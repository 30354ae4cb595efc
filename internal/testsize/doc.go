// Package testsize lets a test state its own size, from which test/run decides when to run it.
//
//	func TestModel(t *testing.T) {
//		for seed := range testsize.Seeds(t, 3, 60) { ... }
//	}
//
// make test runs everything outside the system suites with -short, and should spend well under a
// second of processor time on a test. make test-full then runs each test that uses this package at
// its full size. It finds them by reading the bodies of the Test functions, so a call from a helper
// fails the test. RequireMount may be called from anywhere.
//
// The package has no locks. Only tests import it.
package testsize
