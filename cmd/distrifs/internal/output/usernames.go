package output

import (
	"os/user"
	"strconv"
)

// UserNames remembers the names of users ("u0") and groups ("g0") of this machine.
type UserNames map[string]string

// User returns the name of a user, or else the number.
func (n UserNames) User(id uint32) string {
	return n.name('u', id, func(text string) (string, error) {
		u, err := user.LookupId(text)
		if err != nil {
			return "", err
		}
		return u.Username, nil
	})
}

// Group returns the name of a group, or else the number.
func (n UserNames) Group(id uint32) string {
	return n.name('g', id, func(text string) (string, error) {
		g, err := user.LookupGroupId(text)
		if err != nil {
			return "", err
		}
		return g.Name, nil
	})
}

// name falls back to the number.
func (n UserNames) name(kind byte, id uint32, lookup func(string) (string, error)) string {
	text := strconv.FormatUint(uint64(id), 10)
	key := string(kind) + text
	if n[key] == "" {
		name, err := lookup(text)
		if err != nil {
			name = text
		}
		n[key] = name
	}
	return n[key]
}
