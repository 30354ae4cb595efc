package linearizable

import (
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

// A job runs one workload, so this counts for that workload.
var largeSeekEnd = &excuse{what: "SEEK_END calls gave an outdated size", percent: 3}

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

// report prints the count, and fails if the share is too large.
func (e *excuse) report() error {
	if e.checked.Load() > 0 {
		fmt.Println("excused:", e)
	}
	return e.check()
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
