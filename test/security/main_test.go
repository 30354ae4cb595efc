package security

import (
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

func TestMain(m *testing.M) {
	cluster.ShippedTimers()
	cluster.Main(m)
}

func init() { cluster.WithoutRaceDetector() }
