package faults

import (
	"flag"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

func TestMain(m *testing.M) {
	flag.Set("test.parallel", "6") // the tests mostly wait for timeouts
	cluster.WithoutRaceDetector()
	cluster.ShippedTimers()
	cluster.Main(m)
}
