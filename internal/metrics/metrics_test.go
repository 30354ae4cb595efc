package metrics

import (
	"fmt"
	"regexp"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/distrifs/distrifs/proto"
)

func TestOpsRecordLatencyAndErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := prometheus.NewRegistry()
		ops := NewOps(r, "test", "tests")
		for took, failure := range map[time.Duration]string{0: "", 2 * time.Second: "timeout", time.Minute: ""} {
			began := Now()
			time.Sleep(took)
			ops.Observe("read", began, failure)
		}
		families, err := r.Gather()
		if err != nil || len(families) != 2 {
			t.Fatal(families, err)
		}
		latency, errors := families[0].Metric[0].Histogram, families[1].Metric
		if latency.GetSampleCount() != 3 || latency.GetSampleSum() != 62 || len(errors) != 1 || errors[0].Counter.GetValue() != 1 {
			t.Errorf("got %v", families)
		}
	})
}

func TestFailureNamesOnlyTheKind(t *testing.T) {
	if got := Failure(fmt.Errorf("in /secret: %w", proto.E(proto.NotFound, "open", "/secret", ""))); got != "not_found" {
		t.Errorf("got %q", got)
	}
	if got := Failure(nil); got != "" {
		t.Errorf("got %q for success", got)
	}
	word := regexp.MustCompile(`^[a-z_]+$`)
	for kind := range proto.Kind(100) {
		if label := Failure(kind); !word.MatchString(label) {
			t.Errorf("kind %d has the label %q", kind, label)
		}
	}
}

func TestScrapeLabelsDoNotLeak(t *testing.T) {
	r := prometheus.NewRegistry()
	r.MustRegister(Collector(func(s Scrape) {
		outer := s.With("a", "1")
		outer.With("b", "2").Counter("inner_total", "", 7)
		outer.Flag("outer", "", true)
	}))
	families, err := r.Gather()
	if err != nil || len(families) != 2 {
		t.Fatal(families, err)
	}
	inner, outer := families[0].Metric[0], families[1].Metric[0]
	if len(inner.Label) != 2 || inner.Counter.GetValue() != 7 || len(outer.Label) != 1 || outer.Gauge.GetValue() != 1 {
		t.Errorf("got %v", families)
	}
}

func BenchmarkObserve(b *testing.B) {
	ops := NewOps(prometheus.NewRegistry(), "test", "tests")
	b.ReportAllocs()
	for b.Loop() {
		ops.Observe("read", Now(), "")
	}
}
