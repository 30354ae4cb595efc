package chunktest

import (
	"testing"

	"github.com/distrifs/distrifs/internal/disk"
)

const cutSamples = 4 // random states per crash point, beside the enumerated ones

// AfterPowerCuts calls check for every state in which a power cut during run can leave the disks;
// see disk.PowerCuts. It stops at the first that fails the test, and names it.
func AfterPowerCuts(t *testing.T, disks []*disk.Mem, run func(), check func(disk.Cut)) {
	t.Helper()
	var current disk.Cut
	defer func() {
		if t.Failed() {
			t.Logf("after the power cut at %s", current.Name)
		}
	}()
	for _, current = range disk.PowerCuts(cutSamples, run, disks...) {
		if check(current); t.Failed() {
			return
		}
	}
}
