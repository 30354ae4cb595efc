package sim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// How long a writer may stand still. The only time that passes here is that of timers and of the
// network, so these bound what the parts wait for, however slow the machine is.
const (
	stallByDeath   = 100 * time.Millisecond // its connections are reset
	stallBySilence = 2500 * time.Millisecond
	stallByMaster  = 500 * time.Millisecond // beyond the time that it is away
)

// TestStalls: whatever of its chain dies or falls silent, and when the master is started again, a
// writer that syncs goes on soon, and nothing fails.
func TestStalls(t *testing.T) {
	testsize.Long(t)
	log := slog.New(slog.DiscardHandler)
	if *logFlag {
		log = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(1, log)
		m, err := c.mount()
		if err != nil {
			t.Fatal(err)
		}
		f, err := m.client.Create(t.Context(), "/f")
		if err != nil {
			t.Fatal(err)
		}
		writeFor(t, f, time.Second)
		stalls := func(what string, limit time.Duration, happens, ends func()) {
			if err := c.healed(m, false); err != nil {
				t.Fatal(err)
			}
			time.AfterFunc(stallByDeath, happens)
			longest := writeFor(t, f, limit+stallByDeath)
			ends()
			longest = max(longest, writeFor(t, f, stallByDeath))
			if t.Logf("%s: %v", what, longest); longest > limit {
				t.Errorf("%s: a call took %v", what, longest)
			}
		}
		for _, machine := range c.chunks {
			stalls("death of "+machine.name, stallByDeath, machine.kill, machine.start)
		}
		for _, machine := range c.chunks[:2] {
			stalls("silence of "+machine.name, stallBySilence, func() { c.silence(machine) }, c.network.healAll)
		}
		for _, away := range []time.Duration{0, 10 * time.Second} {
			stalls(fmt.Sprintf("%v without a master", away), away+stallByMaster, func() {
				c.master.kill()
				time.AfterFunc(away, c.master.start)
			}, func() {})
		}
		if err := f.Close(); err != nil {
			t.Error(err)
		}
		for _, err := range c.stop() {
			t.Error(err)
		}
	})
}

// The longest stall: the connection has rested, so the silence is noticed as late as possible. The
// head has also blamed a successor before, so the master waits for the suspect's own answer.
func TestStallWhenTheHeadAccusesAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(1, slog.New(slog.DiscardHandler))
		defer func() { expect.NoError(t, errors.Join(c.stop()...)) }()
		m, err := c.mount()
		expect.NoError(t, err)
		f, err := m.client.Create(t.Context(), "/f")
		expect.NoError(t, err)
		for round := range 2 {
			writeOnce(t, f, 0)
			time.Sleep(2 * time.Second)
			c.silence(c.secondReplica(t, f))
			if took := writeOnce(t, f, 0); took > stallBySilence {
				t.Errorf("silence %d: a call took %v", round+1, took)
			}
			c.network.healAll()
			expect.NoError(t, c.healed(m, false))
		}
		expect.NoError(t, f.Close())
	})
}

// secondReplica returns the head's successor in the chain of a file's first chunk.
func (c *cluster) secondReplica(t *testing.T, f *client.File) *machine {
	var reply *pb.ChunkLocations
	expect.NoError(t, c.administer(0, func(ctx context.Context, conn *leader.Conn) (err error) {
		reply, err = pb.NewMasterClient(conn).GetChunkLocation(ctx, &pb.GetChunkLocationRequest{Caller: &pb.Caller{}, Inode: uint64(f.Inode()), Count: 1})
		return err
	}))
	return c.chunks[slices.IndexFunc(c.chunks, func(m *machine) bool { return address(m.name) == reply.Chunks[0].Chain[1].Address })]
}

// silence cuts a machine off from all others, in both directions: to them it is as if it were
// stopped.
func (c *cluster) silence(m *machine) {
	for _, other := range append(c.chunks, c.master) {
		c.network.part(link{m.name, other.name})
		c.network.part(link{other.name, m.name})
	}
	for _, mount := range c.mounts {
		c.network.part(link{m.name, mount.process.host})
		c.network.part(link{mount.process.host, m.name})
	}
}

// writeFor writes small pieces to several chunks in turn, so that every chunkserver is in the chain
// of some, and syncs each. It gives the time of the longest call.
func writeFor(t *testing.T, f *client.File, lasts time.Duration) (longest time.Duration) {
	end := time.Now().Add(lasts)
	for at := int64(0); time.Now().Before(end); at = (at + chunkSize) % (chunkServers * chunkSize) {
		longest = max(longest, writeOnce(t, f, at))
	}
	return longest
}

// writeOnce writes and syncs a small piece, and returns how long that took.
func writeOnce(t *testing.T, f *client.File, at int64) time.Duration {
	began := time.Now()
	_, err := f.WriteAt(make([]byte, 4096), at)
	expect.NoError(t, err)
	expect.NoError(t, f.Sync(t.Context()))
	return time.Since(began)
}
