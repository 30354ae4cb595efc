package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
)

// rewriteInBursts has two clients take turns to overwrite a few ranges faster than they are sent. So
// writes replace data that is waiting, beside data that a broken chain needs again.
func (r *round) rewriteInBursts(random *rand.Rand) error {
	const cell, cells, turns, burst = 4 << 10, 12, 3, 40
	var clients [2]*mount
	for i := range clients {
		m, err := r.visitor("rewriter")
		if err != nil {
			return err
		}
		defer m.close()
		clients[i] = m
	}
	f, err := r.createFile(clients[0], 0)
	if err != nil {
		return err
	}
	ino, want := f.Inode(), content{{cell * cells, 1}}
	if err := errors.Join(writeSynced(f, want[0], 0), f.Close()); err != nil {
		return err
	}
	number := uint8(1)
	rewrite := func(f *client.File) error {
		for range burst {
			number++
			off, written := random.Int64N(cells-1)*cell, run{oneOf[int64](random, 100, cell, 2*cell), number}
			if err := writeRun(f, written, off); err != nil {
				return err
			}
			want = want.overwrite(off, written)
			if random.IntN(10) == 0 {
				time.Sleep(upTo(random, 300*time.Millisecond))
			}
		}
		return f.Sync(context.Background())
	}
	for turn := range turns {
		writer, reader := clients[turn%2], clients[1-turn%2]
		r.history.note("%s rewrites inode %v", writer.process.host, ino)
		err := writer.with(ino, unix.O_RDWR, rewrite)
		if err == nil {
			err = reader.expect(ino, want)
		}
		if err != nil {
			return fmt.Errorf("inode %v: %w", ino, err)
		}
	}
	return nil
}
