package disk

// Evict drops a file's clean pages from the page cache, if it has one, so that the next read reaches
// the disk.
func Evict(f File) {
	if cached, ok := f.(interface{ evict() }); ok {
		cached.evict()
	}
}
