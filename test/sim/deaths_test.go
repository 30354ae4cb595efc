package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

// aftermaths are what follows the death of a client, and decide what the master knows of its files.
var aftermaths = map[string]func(s *scene){
	"timeout":                 func(*scene) { time.Sleep(away) },
	"a restart":               func(s *scene) { s.crashMaster(); time.Sleep(away) },
	"timeout, then a restart": func(s *scene) { time.Sleep(away); s.crashMaster() },
	"two restarts":            func(s *scene) { s.crashMaster(); time.Sleep(away); s.crashMaster() },
}

// eachExpiry runs a scene for every aftermath of a death, after a session has expired with its
// files known to the master, or unknown.
func eachExpiry(t *testing.T, act func(s *scene, expire, aftermath func())) {
	for _, first := range []string{"timeout", "a restart"} {
		for name, aftermath := range aftermaths {
			t.Run(first+"; "+name, func(t *testing.T) {
				stage(t, func(s *scene) {
					act(s, func() { aftermaths[first](s) }, func() { aftermath(s) })
				})
			})
		}
	}
}

func TestDeathOfAnotherClientDiscardsNothing(t *testing.T) {
	testsize.Long(t)
	for _, opens := range []bool{false, true} {
		t.Run(fmt.Sprint("it has the file open: ", opens), func(t *testing.T) {
			eachExpiry(t, func(s *scene, expire, aftermath func()) {
				a := s.mount()
				log, dir := s.log(a, 5), s.ownDirectory(a)
				s.part(a, true)
				s.write(log, 'x', 10, 0)
				fresh := s.newFile(a, dir, "fresh")
				s.write(fresh, 'y', 100, 0)
				expire()

				b := s.mount()
				s.write(s.newFile(b, proto.RootInode, "unrelated"), 'b', 100, 0)
				if opens {
					s.open(b, log.Inode())
				}
				b.lose(s.c)
				aftermath()

				s.part(a, false)
				s.must(log.Close())
				s.must(fresh.Close())
				reader := s.mount()
				s.want(s.open(reader, log.Inode()), "10x 1490a")
				s.wantEntry(reader, dir, "fresh", "100y")
			})
		})
	}
}

// The other client's fdatasync needs no commit, so only the announcement shows that it wrote.
func TestSyncedWriteOfADeadClientIsNotOverwritten(t *testing.T) {
	testsize.Long(t)
	eachExpiry(t, func(s *scene, expire, aftermath func()) {
		a, err := s.c.visitor("hard") // its write must not time out
		s.must(err)
		defer a.close()
		f := s.log(a, 0)
		s.isolate(a, true)
		s.write(f, 'x', 50, 20)
		expire()

		b := s.mount()
		g := s.open(b, f.Inode())
		s.write(g, 'b', 90, 10)
		s.must(g.SyncData(s.Context()))
		b.lose(s.c)
		aftermath()

		s.isolate(a, false)
		s.wantExpired("fsync", f.Sync(s.Context()))
		s.want(s.open(s.mount(), f.Inode()), "10a 90b 900a")
	})
}

// A write after a snapshot replaces the chunk, and only its commit would raise the change counter.
func TestNewLeaseFindsTheChunkOfADeadWriter(t *testing.T) {
	stage(t, func(s *scene) {
		const first = "10a 1048566. " // a lookup brings the location of this chunk anyway
		reader, writer := s.mount(), s.mount()
		f := s.open(writer, s.closedFile(writer, "f", 10).Inode())
		s.write(f, 'b', 10, chunkSize)
		s.must(f.Sync(s.Context()))
		s.snapshot("s")
		g := s.open(reader, f.Inode())
		s.want(g, first+"10b")
		s.crashMaster() // which ends the reader's lease without a recall
		s.write(f, 'c', 10, chunkSize)
		s.must(f.SyncData(s.Context()))
		writer.lose(s.c)
		time.Sleep(away)
		s.want(g, first+"10c")
	})
}

// A writer sleeps through a restart of the master, while another appends and leaves. Nobody is left
// to contradict the lease that it then claims.
func TestLeaseFromBeforeARestartOverwritesNoAppend(t *testing.T) {
	stage(t, func(s *scene) {
		a, err := s.c.visitor("sleeper")
		s.must(err)
		defer a.close()
		f := s.log(a, 0)
		s.isolate(a, true)
		s.crashMaster()
		b, err := s.c.visitor("appender")
		s.must(err)
		g := s.open(b, f.Inode())
		s.must(second(g.AppendContext(s.Context(), []byte("bbb"), nil)))
		s.must(g.Sync(s.Context()))
		s.must(b.close())
		s.isolate(a, false)
		time.Sleep(2 * time.Second)
		s.must(second(f.AppendContext(s.Context(), []byte("cc"), nil)))
		s.must(f.Sync(s.Context()))
		s.want(s.open(s.mount(), f.Inode()), "1000a 3b 2c")
	})
}
