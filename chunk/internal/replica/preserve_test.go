package replica_test

import (
	"bytes"
	"os"
	"testing"

	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/internal/blockhash/crctest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
)

func TestResyncKeepsWhatMayBeTheOnlyRightBytes(t *testing.T) { // L2
	ours, theirs := crctest.Blocks('A', 3), crctest.Blocks('B', 3)
	for _, c := range []struct {
		agreement   pb.Agreement
		to          proto.Version // from 1, so at 2 it is a member of the chain
		want        []byte
		quarantined bool
	}{
		{pb.Agreement_AGREEMENT_VERIFIED, 2, theirs, false},
		{pb.Agreement_AGREEMENT_UNKNOWN, 2, theirs, true},
		{pb.Agreement_AGREEMENT_UNKNOWN, 3, theirs, false},
		{pb.Agreement_AGREEMENT_DIVERGED, 2, ours, false},
		{pb.Agreement_AGREEMENT_DIVERGED, 3, theirs, true},
		{pb.Agreement_AGREEMENT_OVERRULED, 2, theirs, true},
	} {
		h := newHolder(t, 1, ours)
		from := &twin{store: newHolder(t, c.to, theirs).Store, id: 1, version: c.to}
		Must(t, h.Resync(t.Context(), 1, c.to, replica.WithAgreement(from, c.agreement)))
		after := AcceptUnclean(t, Reopen(t, h.mem.CrashClone(1)))
		got := MustRead(t, h.Store, c.to)
		if c.agreement == pb.Agreement_AGREEMENT_OVERRULED { // the operator's choice is durable
			got = MustRead(t, after, c.to)
		}
		if !bytes.Equal(got, c.want) {
			t.Errorf("%v to version %d: it has %.1s, want %.1s", c.agreement, c.to, got, c.want)
		}
		vol := VolumeOf(after, 1)
		paths, err := vol.ListQuarantined()
		if err != nil || (len(paths) == 1) != c.quarantined {
			t.Errorf("%v to version %d: in quarantine: %v, %v", c.agreement, c.to, paths, err)
		}
		for _, path := range paths {
			file, err := vol.OpenFile(path, os.O_RDONLY)
			Must(t, err)
			kept := make([]byte, len(ours)+1)
			if n, _ := file.ReadAt(kept, 0); !bytes.Equal(kept[:n], ours) {
				t.Errorf("%s does not have the replaced bytes", path)
			}
			Must(t, file.Close())
		}
	}
}
