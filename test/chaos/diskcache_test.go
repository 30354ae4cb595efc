package chaos

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"

	"github.com/distrifs/distrifs/test/cluster"
)

func (s *stage) cacheDir(mount int) string { return filepath.Join(s.c.Dir, "cache", fmt.Sprint(mount)) }

// mountWithCache gives the next mount a disk cache, small enough to be evicted from.
func (s *stage) mountWithCache() {
	if cluster.WithoutLeases() {
		s.c.Mount()
	} else {
		s.c.Mount("--cache-dir", s.cacheDir(len(s.c.Mounts)), "--cache-size", "16MiB")
	}
}

// damageCache overwrites, cuts and removes the files of a disk cache while it is in use.
func damageCache(s *stage, f fault) {
	random, damaged := rand.New(rand.NewPCG(f.seed, 0)), 0
	err := filepath.WalkDir(s.cacheDir(f.server%2), func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() && e.Name() != "lock" {
			if err = damageCacheFile(path, random); err == nil {
				damaged++
			}
		}
		if errors.Is(err, fs.ErrNotExist) { // it was evicted
			return nil
		}
		return err
	})
	if err != nil {
		s.t.Fatal(err)
	}
	s.say("damage %d files in the disk cache of %s", damaged, s.c.Mounts[f.server%2].Name)
	s.hold(f.hold)
}

func damageCacheFile(path string, random *rand.Rand) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	switch at := random.Int64N(info.Size() + 1); random.IntN(4) {
	case 0:
		return os.Remove(path)
	case 1:
		return f.Truncate(at)
	default:
		_, err = f.WriteAt([]byte("damage"), at)
		return err
	}
}
