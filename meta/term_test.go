package meta

import (
	"crypto/rand"
	"errors"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

var (
	bubbleID   = regexp.MustCompile(`synctest bubble \d+\b`)
	sourceFile = regexp.MustCompile(`/meta/(\S+\.go):\d`)
)

// termGoroutines returns the stacks of this test's goroutines that run, or were started by, code
// that belongs to a term: all of meta except what lasts as long as the Master, and the tests.
func termGoroutines() (stacks []string) {
	synctest.Wait()
	buf := make([]byte, 16<<20)
	all := strings.Split(string(buf[:runtime.Stack(buf, true)]), "\n\n")
	own := bubbleID.FindString(all[0])
	for _, stack := range all {
		ofTerm := slices.ContainsFunc(sourceFile.FindAllStringSubmatch(stack, -1), func(match []string) bool {
			file := match[1]
			return file != "master.go" && file != "listener.go" && !strings.HasPrefix(file, "wal/") && !strings.HasSuffix(file, "_test.go")
		})
		ofMaster := slices.ContainsFunc([]string{
			"(*Master).lead(", "(*Transport).Run(", "(*Keeper).Run", "(*Master).startSecurity.", "(*Master).start.",
			"(*Master).countAudience(", "(*Master).reportSaves(", "(*gatedConn).Read(",
		}, func(name string) bool { return strings.Contains(stack, name) })
		if ofTerm && !ofMaster && bubbleID.FindString(stack) == own {
			stacks = append(stacks, stack)
		}
	}
	return stacks
}

// A term ends with open streams, a blocked request and write-back in flight. The next one begins on
// the same open store, and everything continues as after a restart.
func TestNextTermBeginsWithoutReloading(t *testing.T) {
	inCluster(t, 3, withLeases, func(c *cluster) {
		t, m := c.t, c.master
		other := c.connect(&pb.Hello{})
		data, lock := other.file("data"), exclusive(1)
		other.write(data)
		lock.Inode = data.Attr.Inode
		other.wantLock(lock, 0, false)
		one := c.behind()
		var blocked error
		done := later(func() {
			_, blocked = other.api().GetAttr(t.Context(), &pb.GetAttrRequest{Caller: other.asks(), Inode: one.folder})
		})
		stillWaits(t, done)
		one.sends(&pb.ChangesBehind{First: 1, Changes: []*pb.ChangeBehind{one.makes(one.folder, "a")}, TellReceived: true})
		one.hears(func(d *pb.DurableBehind) bool { return d.Received == 1 })
		if one.heard.Durable != 0 || len(termGoroutines()) == 0 {
			t.Fatalf("the test needs a running term with an operation in flight: %v", one.heard)
		}
		var loaded *state.State
		m.store.Read(func(st *state.State) { loaded = st })

		m.endTerm()
		last := m.store.Applied()
		<-done
		wantKind(t, blocked, proto.Unavailable)
		one.vanish()
		other.vanish()
		time.Sleep(time.Minute) // longer than any timeout; the chunkservers keep reconnecting
		_, err := other.api().Status(t.Context(), &pb.StatusRequest{})
		wantKind(t, err, proto.Unavailable)
		if left := termGoroutines(); len(left) > 0 || m.store.Applied() != last {
			t.Fatalf("the ended term logged %d records and left:\n%s", m.store.Applied()-last, strings.Join(left, "\n\n"))
		}

		if err := m.beginTerm(); err != nil {
			t.Fatal(err)
		}
		m.store.Read(func(st *state.State) {
			if st != loaded {
				t.Error("the state was reloaded")
			}
		})
		before, sequence := one.welcome, one.sequence
		one.client = c.connect(&pb.Hello{
			Resume: before.Session, Epoch: before.Epoch, LogIndex: last, Leases: true,
			Exclusive: append([]uint64{one.folder}, one.files...),
		})
		defer one.vanish()
		one.sequence = sequence
		if one.welcome.Session != before.Session || one.welcome.Epoch <= before.Epoch {
			t.Errorf("welcomed with %v after %v", one.welcome, before)
		}
		resumed := c.connect(&pb.Hello{Resume: other.welcome.Session, Locks: []*pb.Lock{lock}})
		defer resumed.vanish()

		if one.begins(); one.heard.Durable != 1 {
			t.Errorf("the received operation was not applied: %v", one.heard)
		}
		one.sends(&pb.ChangesBehind{First: 2, Changes: []*pb.ChangeBehind{one.makes(one.folder, "b")}})
		one.durable(2)
		if got := one.names(one.folder); got != "a b" {
			t.Errorf("the directory holds %q", got)
		}
		_, err = one.lock(lock, 0)
		wantKind(t, err, proto.Conflict)
		time.Sleep(time.Second)
		if got := show(resumed.locate(data)); got != show(data.Chunk) {
			t.Errorf("the chunk is at %s, want %s", got, show(data.Chunk))
		}
	})
}

// As with 'distrifs files | less'.
func TestReaderThatStallsHoldsUpNeitherCallsNorAStop(t *testing.T) {
	testsize.Long(t)
	inCluster(t, 3, Config{}, func(c *cluster) {
		t, one := c.t, c.connect(&pb.Hello{})
		defer one.vanish()
		for range 5000 {
			one.write(one.file(rand.Text()))
		}
		stream, err := pb.NewInquiriesClient(c.conn).FindFiles(t.Context(), &pb.FindFilesRequest{Selection: &pb.FindFilesRequest_Below{
			Below: &pb.Subtree{Inode: uint64(proto.RootInode), Path: make([]byte, 4000)}, // 5,000 times that exceeds any window
		}})
		if err == nil {
			_, err = stream.Recv()
		}
		synctest.Wait()
		one.file("meanwhile")
		began := time.Now()
		if err := errors.Join(err, c.master.Close()); err != nil || time.Since(began) != stopGrace {
			t.Errorf("the master stopped after %v: %v", time.Since(began), err)
		}
	})
}
