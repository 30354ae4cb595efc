package disk

import "io/fs"

// Modes of what servers create: it holds every user's names and data.
const (
	PrivateFile fs.FileMode = 0o600
	PrivateDir  fs.FileMode = 0o700
)

// MakePrivate removes the permissions of group and others from a name in a pinned directory. It
// does nothing on a simulated FS, which has no other users.
func MakePrivate(fsys FS, name string) error {
	p, ok := fsys.(*pinnedFS)
	if !ok {
		return nil
	}
	return p.at("chmod", name, func(_ int, relative string) error {
		info, err := p.root.Stat(relative)
		if err != nil || info.Mode()&0o077 == 0 {
			return err
		}
		return p.root.Chmod(relative, info.Mode()&^0o077)
	})
}
