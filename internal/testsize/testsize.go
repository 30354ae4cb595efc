package testsize

import (
	"runtime"
	"slices"
	"strings"
	"testing"
)

// Long skips a test under -short. It is for tests that are slow and have no smaller form.
func Long(t testing.TB) {
	t.Helper()
	checkCaller(t)
	if testing.Short() {
		t.Skip("a long test; run it without -short")
	}
}

// Timers marks a test whose verdict depends on real timers. It is skipped under -short, and test/run
// runs it when no other step keeps the processors busy.
func Timers(t testing.TB) {
	t.Helper()
	checkCaller(t)
	if testing.Short() {
		t.Skip("a test of real timers; run it without -short")
	}
}

// Exhaustive skips a test under the race detector. It is for tests that try many cases without
// running goroutines that their neighbors do not run.
func Exhaustive(t testing.TB) {
	t.Helper()
	if Race {
		t.Skip("too slow for the race detector")
	}
}

// Seeds returns how many seeds or rounds a test runs: small under -short, and otherwise full.
func Seeds(t testing.TB, small, full int) int {
	t.Helper()
	checkCaller(t)
	if testing.Short() {
		return small
	}
	return full
}

// checkCaller fails the test unless the caller's caller is the Test function or a closure in it.
// test/run would never run the full size of any other.
func checkCaller(t testing.TB) {
	t.Helper()
	var callers [1]uintptr
	runtime.Callers(3, callers[:])
	frame, _ := runtime.CallersFrames(callers[:]).Next()
	test, _, _ := strings.Cut(t.Name(), "/")
	if !slices.Contains(strings.Split(frame.Function, "."), test) {
		t.Fatalf("%s states the size of %s; move that call into the test, where test/run finds it", frame.Function, test)
	}
}
