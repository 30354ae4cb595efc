package scale

import (
	"flag"
	"testing"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
)

var stepLimit = flag.Duration("scale.limit", 6*time.Minute, "time after which a step is given up")

func init() { cluster.WithoutRaceDetector() }

func TestMain(m *testing.M) {
	cluster.ShippedTimers()
	cluster.Main(m)
}
