package workload

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"
)

// mailPoll is how long the reader of a maildir pauses between two listings.
const mailPoll = 20 * time.Millisecond

// maildir delivers messages: it writes and syncs each in tmp, and renames it into new. The second
// mount lists new and moves what it finds to cur.
func (c Config) maildir(ctx context.Context, dirs []string) (Result, error) {
	for _, name := range []string{"/tmp", "/new", "/cur"} {
		if err := os.Mkdir(dirs[0]+name, 0o755); err != nil {
			return Result{}, err
		}
	}
	var delivered int
	fetch := func(int) error { return fetchMail(dirs[1]) }
	result, err := rateBeside(ctx, mailPoll, fetch, func(ctx context.Context) (_ int, err error) {
		delivered, err = repeat(ctx, c.Duration, func(i int) error { return deliverMail(dirs[0], i) })
		return delivered, err
	})
	if err != nil {
		return result, err
	}
	return result, verifyEventually(ctx, func() error {
		const sample = 16
		err := inOrder(
			func() error { return fetchMail(dirs[1]) },
			func() error { return verifyEntries(dirs[0]+"/cur", delivered) })
		for i := delivered - 1; i >= 0 && err == nil; i -= delivered/sample + 1 {
			err = verifyFile(numbered(dirs[1]+"/cur", "", i), block(i))
		}
		return err
	})
}

func deliverMail(dir string, i int) error {
	name := strconv.Itoa(i)
	err := withFile(dir+"/tmp/"+name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, func(f *os.File) error {
		if _, err := f.Write(block(i)); err != nil {
			return err
		}
		return f.Sync()
	})
	if err != nil {
		return err
	}
	return rename(dir+"/tmp/"+name, dir+"/new/"+name)
}

func fetchMail(dir string) error {
	entries, err := os.ReadDir(dir + "/new")
	for i := 0; i < len(entries) && err == nil; i++ {
		err = rename(dir+"/new/"+entries[i].Name(), dir+"/cur/"+entries[i].Name())
	}
	if errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w: %w", ErrStale, err)
	}
	return err
}

// mkdirLock has the mounts take turns with a lock that is a directory.
func (c Config) mkdirLock(ctx context.Context, dirs []string) (Result, error) {
	lock := func(mount int) error {
		err := os.Mkdir(dirs[mount]+"/lock", 0o755)
		if errors.Is(err, os.ErrExist) {
			return fmt.Errorf("%w: %s/lock outlives its removal", ErrStale, dirs[mount])
		}
		return err
	}
	result, err := c.repeatedRate(ctx, func(i int) error {
		return inOrder(
			func() error { return lock(i % 2) },
			func() error { return rmdir(dirs[i%2] + "/lock") })
	})
	if err == nil {
		err = lock(0)
	}
	if err != nil {
		return result, err
	}
	if err := lock(1); err == nil {
		return result, fmt.Errorf("%w: both mounts hold %s/lock", ErrStale, dirs[1])
	} else if !errors.Is(err, ErrStale) {
		return result, err
	}
	return result, nil
}
