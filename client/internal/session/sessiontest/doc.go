// Package sessiontest opens real sessions for the tests of packages that depend on one.
package sessiontest
