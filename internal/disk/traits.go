package disk

// Traits are what the filesystem of a file does with its blocks.
type Traits struct {
	Reflinks  bool  // files can share blocks
	BlockSize int64 // the unit of that sharing, in bytes; 0: unknown
	// Compresses says that it may compress a file, but never one that has had Allocate, as on
	// btrfs.
	Compresses bool
	// WeakSyncfs says that SyncAll is not known to do all that Sync does. FUSE, for one, does not
	// pass it on.
	WeakSyncfs bool
}

// TraitsOf probes the filesystem of a file that is open for writing. It changes nothing.
func TraitsOf(file File) Traits {
	if f, ok := file.(interface{ traits() Traits }); ok {
		return f.traits()
	}
	return Traits{}
}
