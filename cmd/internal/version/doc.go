// Package version identifies the build of a program by its version number and commit.
//
// The file VERSION is the only source of the number, for the programs and for packaging/build. It
// holds the next release with the suffix "-dev", or the plain number in a release's commit. Tags
// are not used.
//
// The commit is the first of these that is known:
//
//  1. the one that packaging/build passes to the linker;
//  2. the one that git archive has written to the file ARCHIVE;
//  3. the one that the go command records, from a clone or from a module's pseudo-version.
package version
