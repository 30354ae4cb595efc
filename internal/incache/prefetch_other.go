//go:build !amd64

package incache

// Prefetch does nothing on this architecture.
func Prefetch([]byte) {}
