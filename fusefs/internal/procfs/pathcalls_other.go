//go:build !amd64 && !arm64

package procfs

var legacyPathCalls, legacyLookups, legacyCreations, legacyQueryCalls []int

var widePathCalls, legacyChownCalls, legacyRenameCalls, compatRenameCalls, compatHandleCalls []int
