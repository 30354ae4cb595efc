//go:build slow

package packages

import "time"

// The tests with this tag need further software or a kernel in QEMU: see make test-gateways and make
// test-automount.

func init() { patience = 10 * time.Minute }
