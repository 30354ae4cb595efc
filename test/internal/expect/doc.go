// Package expect has the assertions and waits that the suites under test/ share. A function fails the
// test that it is given, so it must run on that test's goroutine. Every wait has a time limit.
package expect
