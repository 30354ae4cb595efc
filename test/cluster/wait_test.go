package cluster

import "testing"

func TestPortsOfARunningTestAreNotGivenAgain(t *testing.T) {
	held := FreePort(t)
	for range 3 { // more ports than a process has, so those of ended tests must come back
		t.Run("another", func(t *testing.T) {
			for range 70 {
				if FreePort(t) == held {
					t.Fatalf("port %d was given to two tests", held)
				}
			}
		})
	}
}
