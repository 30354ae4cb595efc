package health

import (
	"time"

	"github.com/distrifs/distrifs/meta/registry"
)

// GoneAfter is how long an outage must last before the trash gives way. It is far longer than a
// reboot, after which the trash would have gone for nothing.
const GoneAfter = time.Hour

// MayReturn reports whether a chunkserver is away, but may soon bring back its replicas and space.
func MayReturn(m registry.Member) bool {
	return (!m.Connected || !m.Known || m.Unreachable > 0) && max(m.Silence, m.Unreachable) < GoneAfter
}
