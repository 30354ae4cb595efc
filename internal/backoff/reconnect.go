package backoff

import (
	"time"

	grpcbackoff "google.golang.org/grpc/backoff"
)

// Reconnect is the policy for reaching a master. The whole cluster waits until its peers find a
// restarted master, so the delays stay short.
var Reconnect = Policy{Min: 50 * time.Millisecond, Max: 150 * time.Millisecond, Jitter: 0.5}

// ReconnectLogInterval is how often a peer logs that the master is still unreachable.
const ReconnectLogInterval = 10 * time.Second

// Dial holds Reconnect's limits for gRPC's own connection attempts.
var Dial = grpcbackoff.Config{BaseDelay: Reconnect.Min, Multiplier: 1.6, Jitter: 0.2, MaxDelay: Reconnect.Max}
