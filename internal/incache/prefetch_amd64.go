package incache

// Prefetch has the processor bring p into its cache, and does not wait for that. By itself it looks ahead
// only within a page of memory.
//
//go:noescape
func Prefetch(p []byte)
