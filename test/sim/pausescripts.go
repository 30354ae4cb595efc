package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
)

// rivalNumber marks the bytes that the rival writes.
const rivalNumber = 100

// private: nobody else changes the file, so no call fails and every accepted write survives.
func (f *pausedFile) private() pauseScript {
	var want content
	write := func() error {
		for range 1 + f.random.IntN(3) {
			r := run{f.length(), uint8(len(want) + 1)}
			if _, err := f.write(r, want.size()); err != nil {
				return fmt.Errorf("write to a file that nobody else changed: %w", err)
			}
			want = append(want, r)
		}
		return nil
	}
	looks, opens := coin(f.random), coin(f.random)
	return pauseScript{
		before: write,
		during: write,
		rival: func() (err error) {
			if looks {
				_, err = f.rival.readAll(f.file.Inode())
			}
			if opens && err == nil {
				err = f.asRival(func(*client.File) error { return nil })
			}
			return err
		},
		after: func() error { return errors.Join(write(), f.file.Sync(context.Background()), f.file.Close()) },
		check: func(reader *mount) error { return reader.expect(f.file.Inode(), want) },
	}
}

// sharedLog: both clients append. The absent one may get errors, but a record that was synced
// with no error since its write stays whole, and the log has no holes.
func (f *pausedFile) sharedLog() pauseScript {
	theirs := run{f.length(), rivalNumber}
	durable, accepted := []run{theirs}, []run(nil)
	outcome := func(synced bool, err error) {
		if err != nil {
			accepted = nil
		} else if synced {
			durable, accepted = append(durable, accepted...), nil
		}
	}
	var number uint8
	write := func() (err error) {
		for i := f.random.IntN(3); i >= 0 && err == nil; i-- {
			number++
			r := run{f.length(), number}
			accepted = append(accepted, r)
			var synced bool
			synced, err = f.write(r, 0)
			outcome(synced, err)
		}
		return err
	}
	return pauseScript{
		before: write,
		during: func() error { _ = write(); return nil },
		rival: func() error {
			return f.rival.with(f.file.Inode(), unix.O_RDWR|unix.O_APPEND, func(file *client.File) error {
				return writeSynced(file, theirs, 0)
			})
		},
		after: func() error {
			_ = write()
			outcome(true, errors.Join(f.file.Sync(context.Background()), f.file.Close()))
			return nil
		},
		check: func(reader *mount) error {
			got, err := reader.readAll(f.file.Inode())
			missing := slices.ContainsFunc(durable, func(r run) bool { return !slices.Contains(got, r) })
			holes := slices.ContainsFunc(got, func(r run) bool { return r.number == 0 || r.number == garbage })
			if err == nil && (missing || holes) {
				return fmt.Errorf("%s reads the log [%v], synced were [%v]", reader.process.host, got, content(durable))
			}
			return err
		},
	}
}

// overwritten: the rival replaces the contents after the client's last write has returned.
// Whatever the client still has buffered or in flight must not come back, even if the rival dies
// without a commit.
func (f *pausedFile) overwritten() pauseScript {
	size, truncates := f.length(), coin(f.random)
	theirs := run{size, rivalNumber}
	if truncates {
		theirs.n = f.length()
	}
	return pauseScript{
		before: func() error {
			_, first := f.write(run{size, 1}, 0)
			_, second := f.write(run{size, 2}, 0)
			return errors.Join(first, second)
		},
		during: func() error { _ = f.file.Sync(context.Background()); return nil },
		rival: func() error {
			return f.asRival(func(file *client.File) (err error) {
				if truncates {
					err = f.withSpace(func() error { return file.Truncate(context.Background(), 0) })
				}
				return errors.Join(err, writeRun(file, theirs, 0), file.SyncData(context.Background()))
			})
		},
		after: func() error { _ = f.file.Close(); return nil },
		check: func(reader *mount) error { return reader.expect(f.file.Inode(), content{theirs}) },
	}
}

// striped: both clients write alternate records under range leases. Then the rival, which still has
// its own, overwrites the other's. No late write of the client may undo that.
func (f *pausedFile) striped() pauseScript {
	const records = 12
	ctx, size := context.Background(), 1+f.random.Int64N(6000)
	var theirs *client.File
	return pauseScript{
		before: func() (err error) {
			theirs, err = f.rival.client.OpenInode(ctx, root, f.file.Inode(), unix.O_RDWR)
			for k := int64(0); k < records && err == nil; k += 2 {
				if err = writeRun(theirs, run{size, rivalNumber}, k*size); err == nil {
					_, err = f.write(run{size, 1}, (k+1)*size)
				}
			}
			return err
		},
		during: func() error { _ = f.file.Sync(ctx); return nil },
		rival: func() (err error) {
			if theirs == nil {
				return nil
			}
			for k := int64(1); k < records && err == nil; k += 2 {
				err = writeRun(theirs, run{size, rivalNumber}, k*size)
			}
			if err = errors.Join(err, theirs.SyncData(ctx)); f.rivalDies {
				return err
			}
			return errors.Join(err, theirs.Close())
		},
		after: func() error { _ = f.file.Close(); return nil },
		check: func(reader *mount) error {
			return reader.expect(f.file.Inode(), content{{records * size, rivalNumber}})
		},
	}
}

// locked: both clients write under an exclusive lock, and the rival gets it second. From then on
// every write of the client must fail.
func (f *pausedFile) locked() pauseScript {
	ctx, theirs := context.Background(), run{f.length(), rivalNumber}
	lock := client.Lock{Owner: 1, Flock: coin(f.random), Mode: client.LockExclusive, End: client.LockEnd}
	var taken atomic.Bool
	write := func() error {
		lost := taken.Load()
		if writeRun(f.file, run{theirs.n, 2}, 0) == nil && lost {
			return errors.New("a write was accepted after another client got the lock")
		}
		return nil
	}
	return pauseScript{
		before: func() error {
			_, err := f.file.SetLock(ctx, lock, false)
			if err == nil {
				_, err = f.write(run{theirs.n, 1}, 0)
			}
			return err
		},
		during: write,
		rival: func() error {
			ctx, cancel := context.WithTimeout(ctx, healTime)
			defer cancel()
			return f.rival.with(f.file.Inode(), unix.O_RDWR, func(file *client.File) error {
				if _, err := file.SetLock(ctx, lock, true); err != nil {
					return err
				}
				taken.Store(true)
				return errors.Join(writeSynced(file, theirs, 0), file.Unlock(ctx, lock.Owner, lock.Flock))
			})
		},
		after: func() error {
			err := errors.Join(write(), write())
			_ = f.file.Sync(ctx) // reporting the loss must not lift the fence
			err = errors.Join(err, write())
			_ = f.file.Unlock(ctx, lock.Owner, lock.Flock)
			_ = f.file.Close()
			return err
		},
		check: func(reader *mount) error { return reader.expect(f.file.Inode(), content{theirs}) },
	}
}
