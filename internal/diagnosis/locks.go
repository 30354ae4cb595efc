package diagnosis

import (
	"fmt"
	"math"

	"github.com/distrifs/distrifs/proto/pb"
)

// LockRange names the first and the last byte of a lock.
func LockRange(l *pb.Lock) string {
	switch {
	case l.GetEnd() < math.MaxInt64:
		return fmt.Sprintf("%d-%d", l.GetStart(), l.GetEnd())
	case l.Start > 0:
		return fmt.Sprintf("%d-end", l.Start)
	}
	return "all"
}
