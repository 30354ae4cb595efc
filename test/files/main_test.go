package files

import (
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

func TestMain(m *testing.M) {
	cluster.WithoutRaceDetector()
	cluster.ShippedTimers()
	cluster.Main(m)
}
