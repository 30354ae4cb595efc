package control

import (
	"context"
	"fmt"
	"time"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/internal/syncx"
)

// NotableSkew is the difference between clocks that is reported. It exceeds the error of the masters' offsets.
const NotableSkew = 3 * time.Second

const parallelDials = 128

// Probe connects to each address, and returns an error or nil for each.
func Probe(ctx context.Context, addresses ...string) []error {
	errs := make([]error, len(addresses))
	syncx.Each(addresses, parallelDials, func(i int, address string) {
		dial.Names.Await(ctx, []string{address})
		ctx, cancel := context.WithTimeout(ctx, auth.ProbeTimeout)
		defer cancel()
		conn, err := dial.TCP(ctx, address)
		if errs[i] = err; err == nil {
			conn.Close()
		}
	})
	return errs
}

// ClockAhead returns by how much this host's clock is at least ahead of the leader's, which was read
// between sent and received. It is negative if the clock is behind.
func ClockAhead(leader, sent, received time.Time) time.Duration {
	return min(max(0, sent.Sub(leader)), received.Sub(leader))
}

// DescribeSkew returns a phrase such as "5s behind the leader's".
func DescribeSkew(ahead time.Duration) string {
	direction := "behind"
	if ahead > 0 {
		direction = "ahead of"
	}
	return fmt.Sprintf("%v %s the leader's", ahead.Abs().Round(time.Second), direction)
}
