// Package upgrade tests compatibility with the releases in the file "releases": the stored data
// of all, and the running programs of the latest.
//
// # Fixtures
//
// testdata/VERSION-LAYOUT-END.tar.gz holds the directories that a release's own programs left, and
// a manifest of what its own mount showed. LAYOUT is "single" for an open cluster with one master,
// or "group" for a secure one with three. END is "clean" or "killed". From 0.2.0 on, a fixture also
// has erasure-coded files, the JSON output of some commands and, if clean, a metadata backup.
// From 0.3.0 on, it has what levelScripts store up to its level: snapshots, quotas, trash, a mirror.
// From 0.4.0 on, that includes a total quota, and it has data on the cold tier and a warm disk cache.
// Fixtures are never regenerated.
//
// A group's addresses are part of its state, so fixtures from 0.2.0 on run in network namespaces,
// which needs root. Their certificates were issued for one minute: every run takes the path of a
// cluster that was off for years. Their keys protect nothing else.
//
// testdata/levels/N.tar.gz is a cluster at feature level N, from 9 on, with that level's state both in
// a checkpoint and in the log. For a new level, extend levelScripts and run as root
//
//	unshare --uts sh -c 'hostname fixture && go test ./test/upgrade -run EachLevel -record-levels'
//
// # Live tests
//
// Tests that run the latest release need the build tag "release" and its programs. 'make test-upgrade'
// builds them from git history.
//
// # Adding a release
//
// Add it to "releases" and to docs/UPGRADING.md, extend the scripts in populate_test.go with its new
// formats, and run as root
//
//	test/upgrade/run --record VERSION
package upgrade
