package main

import "testing"

func TestRoomForGarbageFollowsThePointers(t *testing.T) {
	const mib, gib = 1 << 20, 1 << 30
	for _, c := range []struct {
		live, scanned uint64
		want          int
	}{{0, 0, 50}, {100 * mib, 10 * mib, 50}, {gib, 10 * mib, 25}, {100 * gib, 10 * mib, 10}, {10 * gib, gib, 20}, {3 * gib, 2 * gib, 50}} {
		if got := gcPercent(c.live, c.scanned); got != c.want {
			t.Errorf("with %d MiB live and %d MiB scanned: %d%%, want %d%%", c.live/mib, c.scanned/mib, got, c.want)
		}
	}
}
