package control

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"

	"github.com/distrifs/distrifs/internal/leader"
)

// maxRemembered bounds the addresses in the cache file.
const maxRemembered = 256

// memory maps a master's address to the group that last answered there. It is a cache: a missing
// or damaged file only means that the other masters are not known.
type memory map[string]leader.Group

func memoryFile() (string, error) {
	dir, err := os.UserCacheDir()
	return filepath.Join(dir, "distrifs", "masters.json"), err
}

func loadMemory() memory {
	var m memory
	if name, err := memoryFile(); err == nil {
		if text, err := os.ReadFile(name); err == nil && json.Unmarshal(text, &m) == nil && m != nil {
			return m
		}
	}
	return memory{}
}

// recall returns the group that last answered at one of the addresses.
func recall(given []string) (leader.Group, bool) {
	m := loadMemory()
	for _, address := range given {
		if group, ok := m[address]; ok {
			return group, true
		}
	}
	return leader.Group{}, false
}

// remember records that the given addresses lead to a group. A lone master has no others to recall.
func remember(given []string, group leader.Group) {
	before := loadMemory()
	after := maps.Clone(before)
	if len(after) > maxRemembered {
		clear(after)
	}
	for _, address := range slices.Concat(given, group.Addresses) {
		if after[address] = group; len(group.Addresses) < 2 {
			delete(after, address)
		}
	}
	if !reflect.DeepEqual(before, after) {
		_ = after.save() // the home directory may be missing or read-only
	}
}

func (m memory) save() error {
	name, err := memoryFile()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(name), "masters-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	defer f.Close()
	if err := json.NewEncoder(f).Encode(m); err != nil {
		return err
	}
	return os.Rename(f.Name(), name)
}
