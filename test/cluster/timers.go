package cluster

import (
	"slices"
	"strings"
)

// longTimers keep a process that a busy machine has starved from losing its leases or its session.
// The lease stays below the mounts' --io-timeout, so that waiting for its expiry fails no call.
var longTimers = []string{"--lease-time", "40s", "--session-timeout", "2m"}

// shippedTimers is set by ShippedTimers.
var shippedTimers bool

// ShippedTimers gives clusters the timers that users get, in place of long ones. A package whose tests
// wait for failures to be noticed calls it from init.
func ShippedTimers() { shippedTimers = true }

// wantsLongTimers is false also for a cluster that sets one of them itself, and for one that is made for
// failovers or partitions.
func (c *Cluster) wantsLongTimers() bool {
	setsTimer := slices.ContainsFunc(c.o.MasterArgs, func(arg string) bool {
		name, _, _ := strings.Cut(arg, "=")
		return strings.HasPrefix(name, "--") && slices.Contains(longTimers, name)
	})
	return !shippedTimers && !setsTimer && c.o.Masters <= 1 && c.o.Network == nil && c.background == nil
}
