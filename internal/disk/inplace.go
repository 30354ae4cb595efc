package disk

// InPlacer is an optional interface of a File.
type InPlacer interface {
	// KeepInPlace asks a copy-on-write filesystem to overwrite this file's blocks where they are, so
	// that an overwrite needs no free space. It works only on an empty file, and it turns off the
	// filesystem's checksums for it. Not all filesystems can, and a snapshot undoes it for one write.
	KeepInPlace()
}

// KeepInPlace calls the file's method of that name, if it has one.
func KeepInPlace(f File) {
	if p, ok := f.(InPlacer); ok {
		p.KeepInPlace()
	}
}
