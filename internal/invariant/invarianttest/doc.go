// Package invarianttest runs tests with invariants checked, and shows that a check can fail.
package invarianttest
