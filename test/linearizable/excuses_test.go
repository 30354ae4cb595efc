package linearizable

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
)

// excuse counts the results that pass only because of one of the kernel's races. A race is rare, so
// a large share means that the excuse hides a fault.
type excuse struct {
	what    string
	percent int64 // the most that may be excused

	checked, excused atomic.Int64
}

// A job runs one workload, so these count for that workload.
var (
	largeSeekEnd    = &excuse{what: "SEEK_END calls gave an outdated size", percent: 3}
	interruptedRead = &excuse{what: "reads were interrupted by a truncation", percent: 2}
)

// excusedAnyway keeps a short run from failing by chance.
const excusedAnyway = 3

func (e *excuse) String() string {
	return fmt.Sprintf("%d of %d %s", e.excused.Load(), e.checked.Load(), e.what)
}

func (e *excuse) check() error {
	if e.excused.Load() > excusedAnyway+e.checked.Load()*e.percent/100 {
		return fmt.Errorf("%v, which is more than %d%%", e, e.percent)
	}
	return nil
}

// reportExcuses prints the counts, and fails if a share is too large.
func reportExcuses() (err error) {
	for _, e := range []*excuse{largeSeekEnd, interruptedRead} {
		if e.checked.Load() > 0 {
			fmt.Println("excused:", e)
		}
		err = errors.Join(err, e.check())
	}
	return err
}

func TestTooManyExcusesFail(t *testing.T) {
	e := &excuse{percent: 1}
	e.checked.Store(1000)
	if e.excused.Store(10 + excusedAnyway); e.check() != nil {
		t.Error(e.check())
	}
	if e.excused.Add(1); e.check() == nil {
		t.Errorf("%v passes", e)
	}
}
