package disk

// Prefetch starts to load a range into the page cache, so that reads of its parts share one disk
// read. It reports no error: those reads do.
func Prefetch(file File, off, n int64) {
	if f, ok := file.(interface{ prefetch(off, n int64) }); ok {
		f.prefetch(off, n)
	}
}
