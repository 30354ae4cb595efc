package client_test

import (
	"fmt"
	"os"
	"testing"

	"github.com/distrifs/distrifs/client"
)

// The master confirms an eviction with a recall. The other cases are in test/cost.
func TestEvictionIsNotWriteSharing(t *testing.T) {
	var opts client.Options
	client.WithMaxLeases(4)(&opts)
	c := newSDKCluster(t)(opts)
	for round := range 3 {
		for k := range 16 {
			f, err := c.OpenFile(t.Context(), fmt.Sprint("/", k), os.O_RDWR|os.O_CREATE, 0o644)
			noError(t, err) // it stays open
			if f.WriteShared() {
				t.Errorf("round %d: file %d is write-shared", round, k)
			}
		}
	}
}
