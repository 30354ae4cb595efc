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
// a checkpoint and in the log. 17-group.tar.gz has what only a group stores at that level. For a new
// level, extend levelScripts and run as root
//
//	unshare --uts sh -c 'hostname fixture && go test ./test/upgrade -run EachLevel -record-levels'
//
// # Format versions
//
//	Format              Written now                             Written by earlier releases
//	Log segment         1, with more records at level 17        1
//	Checkpoint content  19 at level 16, 20 at level 17          1 to 19
//	Checkpoint file     1, and 2 after the first join           1 and 2
//	Superblock          4; 3 on a disk laid out before 0.5.0    1 to 4
//	Chunk file          2 or 3 if compact, otherwise 1          1 to 3
//	Disk cache          2                                       2; blocks of 1 are fetched again
//	Expired session     none; a stored one counts as absent     1, up to 0.2.0
//	All others          1                                       1
//
// A server that finds an unknown record, flag or version reports "newer format" and does not start.
// Only an unknown index is rebuilt instead.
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
