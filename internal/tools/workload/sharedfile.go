package workload

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// sharedFile is the file, relative to a workload's directory, that all mounts use.
const sharedFile = "/file"

const appendOnly = os.O_WRONLY | os.O_APPEND

// appendRecords appends records that name their mount and their number.
func (c Config) appendRecords(ctx context.Context, dir string, mount int) (n int, err error) {
	record := make([]byte, recordSize)
	err = withFile(dir+sharedFile, appendOnly, func(f *os.File) (err error) {
		n, err = repeat(ctx, c.Duration, func(i int) error {
			_, err := f.Write(stamp(record, i*ManyMounts+mount))
			return err
		})
		return err
	})
	return n, err
}

// logReader checks that the records of each mount are intact and in order.
type logReader struct {
	file    *os.File
	input   *bufio.Reader
	records [ManyMounts]int // read so far
}

func newLogReader(f *os.File) *logReader {
	return &logReader{file: f, input: bufio.NewReaderSize(f, 1<<20)}
}

// catchUp reads to the end of the file. A partial record stays buffered for the next call.
func (r *logReader) catchUp() error {
	want := make([]byte, recordSize)
	for {
		got, err := r.input.Peek(recordSize)
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		mount := int(uint(stampOf(got)) % ManyMounts)
		if !bytes.Equal(got, stamp(want, r.records[mount]*ManyMounts+mount)) {
			return fmt.Errorf("%w: %s has a damaged or missing record", ErrStale, r.file.Name())
		}
		r.records[mount]++
		_, _ = r.input.Discard(recordSize) // they are buffered
	}
}

func verifyLog(ctx context.Context, dir string, counts []int) error {
	return verifyEventually(ctx, func() error {
		return withFile(dir+sharedFile, os.O_RDONLY, func(f *os.File) error {
			r := newLogReader(f)
			err := r.catchUp()
			if got := r.records[:len(counts)]; err == nil && !slices.Equal(got, counts) {
				return fmt.Errorf("%w: %s has %d records instead of %d", ErrStale, f.Name(), sum(got), sum(counts))
			}
			return err
		})
	})
}

// appendAll has every mount append to one file.
func (c Config) appendAll(ctx context.Context, dirs []string) (Result, error) {
	if err := create(dirs[0]+sharedFile, nil); err != nil {
		return Result{}, err
	}
	result, counts, err := contend(ctx, dirs, func(ctx context.Context, k int) (int, error) {
		return c.appendRecords(ctx, dirs[k], k)
	})
	if err != nil {
		return result, err
	}
	return result, verifyLog(ctx, dirs[0], counts)
}

// logWhileTailed appends while the second mount follows the file.
func (c Config) logWhileTailed(ctx context.Context, dirs []string) (result Result, err error) {
	if err := create(dirs[0]+sharedFile, nil); err != nil {
		return result, err
	}
	var appended int
	err = withFile(dirs[1]+sharedFile, os.O_RDONLY, func(f *os.File) (err error) {
		tail := newLogReader(f)
		result, err = rateBeside(ctx, pollInterval, func(int) error { return tail.catchUp() }, func(ctx context.Context) (_ int, err error) {
			appended, err = c.appendRecords(ctx, dirs[0], 0)
			return appended, err
		})
		return err
	})
	if err != nil {
		return result, err
	}
	return result, verifyLog(ctx, dirs[1], []int{appended})
}

// writeOneFile has every mount write its own region of one file and sync it, as a parallel
// checkpoint does. A mount that reaches the end of its region starts again.
func (c Config) writeOneFile(ctx context.Context, dirs []string) (Result, error) {
	pieces := int(c.Size / pieceSize / int64(len(dirs)))
	return c.writePieces(ctx, dirs, pieceSize, pieces, func(mount, i int) int64 {
		return int64(mount)*max(1<<30, c.Size) + int64(i%pieces)*pieceSize
	})
}

// interleavedWrite has the mounts write alternate stripes of one file, as the ranks of an MPI-IO
// job do. They start again after at most 128 MiB.
func (c Config) interleavedWrite(ctx context.Context, dirs []string) (Result, error) {
	stripes := int(min(c.Size, 128<<20) / stripeSize / int64(len(dirs)))
	return c.writePieces(ctx, dirs, stripeSize, stripes, func(mount, i int) int64 {
		return int64(i%stripes*len(dirs)+mount) * stripeSize
	})
}

// writePieces has every mount write pieces of one file and sync it. A mount's offsets repeat after
// so many pieces.
func (c Config) writePieces(ctx context.Context, dirs []string, size, pieces int, offset func(mount, i int) int64) (Result, error) {
	if err := create(dirs[0]+sharedFile, nil); err != nil {
		return Result{}, err
	}
	result, counts, err := contend(ctx, dirs, func(ctx context.Context, k int) (n int, err error) {
		piece := make([]byte, size)
		err = withFile(dirs[k]+sharedFile, os.O_RDWR, func(f *os.File) (err error) {
			n, err = repeat(ctx, c.Duration, func(i int) error {
				_, err := f.WriteAt(stamp(piece, i*ManyMounts+k), offset(k, i))
				return err
			})
			if err != nil {
				return err
			}
			return f.Sync()
		})
		return n, err
	})
	if err != nil {
		return result, err
	}
	v := newVerifier(size)
	return result, verifyEventually(ctx, func() error {
		_, err := times(ctx, len(dirs), func(k int) error {
			return withFile(other(dirs, k)+sharedFile, os.O_RDONLY, func(f *os.File) error {
				first := max(0, counts[k]-pieces) // earlier writes were overwritten
				_, err := times(ctx, counts[k]-first, func(i int) error {
					return v.check(f, offset(k, first+i), (first+i)*ManyMounts+k)
				})
				return err
			})
		})
		return err
	})
}

// readWhileAppended rereads a file of up to 16 MiB in blocks through the second mount, while the
// first appends to it.
func (c Config) readWhileAppended(ctx context.Context, dirs []string) (result Result, err error) {
	blocks, appended := int(min(c.Size, 16<<20)/blockSize), 0
	var content []byte
	for i := range blocks {
		content = append(content, block(i)...)
	}
	if err := create(dirs[0]+sharedFile, content); err != nil {
		return result, err
	}
	v := newVerifier(blockSize)
	check := func(f *os.File, i int) error { return v.check(f, int64(i)*blockSize, i) }
	err = withFile(dirs[0]+sharedFile, appendOnly, func(writer *os.File) error {
		grow := func(i int) error {
			appended++
			_, err := writer.Write(block(blocks + i))
			return err
		}
		return withFile(dirs[1]+sharedFile, os.O_RDONLY, func(reader *os.File) (err error) {
			// Without this pass, a short run would measure only the first transfer of the file.
			if _, err := times(ctx, blocks, func(i int) error { return check(reader, i) }); err != nil {
				return err
			}
			result, err = rateBeside(ctx, pollInterval, grow, func(ctx context.Context) (int, error) {
				return repeat(ctx, c.Duration, func(i int) error { return check(reader, i%blocks) })
			})
			return err
		})
	})
	if err != nil {
		return result, err
	}
	return result, verifyEventually(ctx, func() error {
		return withFile(dirs[1]+sharedFile, os.O_RDONLY, func(f *os.File) error {
			_, err := times(ctx, appended, func(i int) error { return check(f, blocks+i) })
			return err
		})
	})
}

// lockedCounter has the mounts take turns to increment a number in a file under a POSIX lock.
func (c Config) lockedCounter(ctx context.Context, dirs []string) (Result, error) {
	counter := make([]byte, 12)
	if err := create(dirs[0]+sharedFile, stamp(counter, 0)); err != nil {
		return Result{}, err
	}
	v := newVerifier(len(counter))
	return c.repeatedRate(ctx, func(i int) error {
		return withFile(dirs[i%2]+sharedFile, os.O_RDWR, func(f *os.File) error {
			lock := func() error { return unix.FcntlFlock(f.Fd(), unix.F_SETLKW, &unix.Flock_t{Type: unix.F_WRLCK}) }
			return inOrder(
				func() error { return retry("lock", f.Name(), lock) },
				func() error { return v.check(f, 0, i) },
				func() error {
					_, err := f.WriteAt(stamp(counter, i+1), 0)
					return err
				})
		})
	})
}
