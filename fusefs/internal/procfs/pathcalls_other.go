//go:build !amd64 && !arm64

package procfs

var legacyPathCalls []int

var widePathCalls, legacyChownCalls, legacyRenameCalls, compatRenameCalls []int
