// Package api checks with apidiff that the exported Go API of every release still exists.
//
// testdata holds one file per release with its exported declarations as Go source. Unlike
// compiler export data, source stays readable across Go versions. To record a release, check it
// out in a directory named after its version and run
//
//	go test ./test/api -record /path/to/VERSION
//
// An exported name that no release has must match a pattern in testdata/unreleased.txt, because
// the next release will promise to keep it. Empty that list when you record a release.
//
// The generated gRPC interfaces are checked like any other, because programs implement them. A
// new RPC therefore belongs in a new service.
package api
