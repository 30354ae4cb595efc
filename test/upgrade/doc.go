// Package upgrade tests compatibility with released versions.
//
// testdata holds archives of the directories that a release left after a clean stop and after
// being killed, each with a manifest of what the release's own mount showed. They are never
// regenerated.
//
// Tests that run a release need the build tag "release" and its programs. 'make test-upgrade'
// builds them from git history; with UPGRADEFLAGS=-record it writes a new release's archives.
package upgrade
