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

// trimTime is how long a healthy master takes to get to the tail of a chunk, at most.
const trimTime = 6 * time.Second

// cutAndRegrow truncates a closed file, and has another client write into its tail at about the time
// that the master frees that.
func (r *round) cutAndRegrow(random *rand.Rand) error {
	var clients [2]*mount
	for i := range clients {
		m, err := r.visitor("cutter")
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
	const tail = 64 << 10 // too small for the client to free
	ino, want := f.Inode(), content{{tail, 1}}
	if err := errors.Join(writeSynced(f, want[0], 0), f.Close()); err != nil {
		return err
	}
	for step := range uint8(2) {
		cutter, writer, size := clients[step], clients[1-step], 1+random.Int64N(tail/4)
		r.history.note("%s truncates inode %v to %d", cutter.process.host, ino, size)
		err := r.withSpace(func() error {
			_, err := cutter.client.SetAttr(context.Background(), root, ino, client.SetAttr{Size: new(uint64(size))})
			return err
		})
		if err != nil {
			return err
		}
		time.Sleep(trimTime/2 + upTo(random, trimTime/2))
		gap, added := oneOf[int64](random, 0, 5000), run{tail, 2 + step}
		err = writer.with(ino, unix.O_RDWR, func(f *client.File) error { return writeSynced(f, added, size+gap) })
		if err == nil {
			want = want.part(0, size).add(gap, 0).add(added.n, added.number)
			err = cutter.expect(ino, want)
		}
		if err != nil {
			return fmt.Errorf("inode %v: %w", ino, err)
		}
	}
	return nil
}
