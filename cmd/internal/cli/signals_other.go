//go:build !linux

package cli

// DivertSignals does nothing, because only Linux has mounts to wait for.
func DivertSignals() (restore func()) { return func() {} }
