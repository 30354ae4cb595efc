//go:build !amd64 && !arm64

package fusefs

var legacyPathCalls []int
