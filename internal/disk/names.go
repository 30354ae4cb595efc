package disk

// ReadNames returns the names in a directory, in no order. For a large directory it is much
// cheaper than FS.ReadDir.
func ReadNames(fsys FS, dir string) ([]string, error) {
	if lister, ok := fsys.(interface {
		readNames(string) ([]string, error)
	}); ok {
		return lister.readNames(dir)
	}
	entries, err := fsys.ReadDir(dir)
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name()
	}
	return names, err
}
