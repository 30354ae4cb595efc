package replica

import (
	"log/slog"
	"testing"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/identity"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/invariant/invarianttest"
)

func TestInvariantsFire(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	set := NewSet(identity.New(log), log, Options{})
	vol, err := set.LockVolume(disk.NewMem(), "/data", false)
	if err != nil {
		t.Fatal(err)
	}
	defer vol.Release()
	for want, breaks := range map[string]func(r *Replica){
		"outside a dirty interval": func(r *Replica) { _ = r.putEntries(new(scratch), 0) },
		"while it is unclean":      func(r *Replica) { r.mismatches = []mismatch{{}}; r.checkServed(1) },
		"with a fence at 2":        func(r *Replica) { r.fence = 2; r.checkServed(1) },
		"unsynced or torn blocks":  func(r *Replica) { r.flags, r.writes = chunkfile.FlagWriting, 1; _ = r.writeFooter(0) },
		"loses the flags 0x20": func(r *Replica) {
			r.flags, r.unclean = chunkfile.FlagUnclean|chunkfile.FlagOutdated, true
			_ = r.writeFooter(chunkfile.FlagUnclean)
		},
	} {
		r := set.newReplica(1, 1)
		r.volume, r.state = vol, present
		invarianttest.Fires(t, want, func() { breaks(r) })
	}
}
