package chunk

import (
	"bytes"
	"syscall"
	"testing"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// openAtBoot opens the store of /data in a boot of its machine.
func openAtBoot(t *testing.T, mem *disk.Mem, boot string) *Store {
	t.Helper()
	o := testOptions(mem, "/data")
	o.Boot = boot
	return openStore(t, o)
}

// A replica that was being written when its process died lacks nothing as long as the
// machine goes on; once the machine has been down it may, until the master has settled it.
func TestCompleteUntilTheMachineStops(t *testing.T) {
	mem := disk.NewMem()
	at := func(boot string) *Store { t.Helper(); return openAtBoot(t, mem, boot) }
	expect := func(s *Store, complete bool) {
		t.Helper()
		if st := s.replicaState(1); !st.Unclean || st.Complete != complete {
			t.Errorf("%v, want complete %v", st, complete)
		}
	}
	s := at("first")
	must(t, write(s, testChunk(1), 1, 0, bytes.Repeat([]byte("a"), 20_000), true))
	s.abandon()
	s = at("first")
	expect(s, true)
	must(t, s.Close()) // cleanly: it stays unclean all the same
	s = at("second")   // and nothing was lost by that
	expect(s, true)
	s.abandon()
	s = at("third")
	expect(s, false)
	s.abandon()
	s = at("third") // of which the second process knows
	expect(s, false)
	must(t, s.LetStand(1, 1))
	must(t, s.settle(0, 1))
	s.abandon()
	s = at("fourth")
	if st := s.replicaState(1); st.Unclean {
		t.Errorf("settled and not written since: %v", st)
	}
	s.abandon()
	if s = at(""); s.folders[0].intact {
		t.Error("a boot without a name counts as known")
	}
	s.abandon()
}

// Who was lost is not complete again because another process of the same boot finds its file:
// what failed to reach the disk may have left the page cache since, and what a power cut took
// is not back because the disk has room by now.
func TestWhatWasLostStaysInDoubt(t *testing.T) {
	mem, content := disk.NewMem(), bytes.Repeat([]byte("a"), 20_000)
	at := func(boot string) *Store { return openAtBoot(t, mem, boot) }
	powerCut := func() {
		s := at("last")
		must(t, write(s, testChunk(1), 1, 0, content, true))
		must(t, s.Sync(testChunk(1), 1))
		must(t, write(s, testChunk(1), 1, 0, content, false))
		mem = mem.CrashClone(1)
		s.abandon()
	}
	for name, lose := range map[string]func(){
		"by a sync that failed": func() {
			s := at("this")
			must(t, write(s, testChunk(1), 1, 0, content, true))
			defer mem.Inject(disk.Fault{Op: disk.OpSync, Path: "/data/*/chunk-*"})()
			wantKind(t, "sync", s.Sync(testChunk(1), 1), proto.DataCorrupt)
			s.abandon()
		},
		"after a power cut, with a full disk": func() {
			powerCut()
			defer mem.Inject(disk.Fault{Op: disk.OpWrite, Path: "/data/*/chunk-*", Err: syscall.ENOSPC})()
			at("this").abandon()
		},
		"after a power cut, with too many files open": func() {
			powerCut()
			defer mem.Inject(disk.Fault{Op: disk.OpOpen, Path: "/data/*/chunk-*", Err: syscall.EMFILE})()
			o := testOptions(mem, "/data")
			o.Boot = "this"
			_, err := OpenStore(o)
			wantKind(t, "start", err, proto.Unavailable)
		},
	} {
		t.Run(name, func(t *testing.T) {
			mem = disk.NewMem()
			lose()
			s := at("this")
			if st := s.replicaState(1); !st.Unclean || st.Complete {
				t.Errorf("the next process finds %v", st)
			}
			s.abandon()
		})
	}
}

// L9: what a sync has failed to save, and is still in the page cache, is saved by the next process.
func TestWhatWasNotSavedIsWrittenAgain(t *testing.T) {
	mem, content := disk.NewMem(), bytes.Repeat([]byte("a"), 20_000)
	s := openStore(t, testOptions(mem, "/data"))
	must(t, write(s, testChunk(1), 1, 0, bytes.Repeat([]byte("b"), 20_000), true))
	must(t, s.Sync(testChunk(1), 1))
	must(t, write(s, testChunk(1), 1, 0, content, false))
	lift := mem.Inject(disk.Fault{Op: disk.OpSync, Path: "/data/*/chunk-*"})
	wantKind(t, "sync", s.Sync(testChunk(1), 1), proto.DataCorrupt)
	lift()
	s.abandon()
	s = openStore(t, testOptions(mem, "/data"))
	must(t, s.LetStand(1, 1))
	must(t, s.settle(0, 1))
	s.abandon()
	for seed := range uint64(8) {
		s = openStore(t, testOptions(mem.CrashClone(seed), "/data"))
		must(t, s.LetStand(1, 1))
		if got, err := read(t, s, testChunk(1), 1, 0, len(content)); err != nil || !bytes.Equal(got, content) {
			t.Errorf("after a power cut it is %.10q, %v", got, err)
		}
		s.abandon()
	}
}

func TestThisBootHasAName(t *testing.T) {
	if name := ThisBoot(); len(name) < 32 || len(name) > bootLimit || name != ThisBoot() {
		t.Errorf("this boot is named %q", name)
	}
}
