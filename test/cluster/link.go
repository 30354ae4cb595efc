package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// LimitRate limits a host's cable in both directions. The bucket holds several of the kernel's 64 KiB
// segments, so that a late timer costs no bandwidth.
func (n *Network) LimitRate(t testing.TB, h *Host, mbit int) {
	t.Helper()
	n.mu.Lock()
	cable := "cable" + strconv.Itoa(1+slices.Index(n.hosts, h))
	n.mu.Unlock()
	for end, device := range map[*Host]string{h: "eth0", n.router: cable} {
		err := end.do(func() error {
			out, err := exec.Command("tc", "qdisc", "add", "dev", device, "root", "tbf", "rate", fmt.Sprint(mbit, "mbit"), "burst", "256kb", "latency", "10ms").CombinedOutput()
			if err != nil {
				return fmt.Errorf("tc: %w: %s", err, out)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// Received returns the bytes that a host has got through its cable, with their headers.
func (h *Host) Received(t testing.TB) (bytes uint64) {
	t.Helper()
	err := h.do(func() error {
		table, err := os.ReadFile("/proc/thread-self/net/dev")
		if err == nil {
			_, counters, _ := strings.Cut(string(table), "eth0:")
			_, err = fmt.Sscan(counters, &bytes)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return bytes
}
