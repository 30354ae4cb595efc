package metrics

import (
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/distrifs/distrifs/proto"
)

// Buckets are the upper bounds, in seconds, of every latency histogram.
var Buckets = []float64{
	10e-6, 25e-6, 50e-6, 100e-6, 250e-6, 500e-6, 1e-3, 2.5e-3, 5e-3, 10e-3, 25e-3, 50e-3, 0.1, 0.25, 1, 2.5, 10,
}

var origin = time.Now()

// Instant is a reading of the monotonic clock.
type Instant time.Duration

// Now costs half as much as time.Now, which also reads the wall clock.
func Now() Instant { return Instant(time.Since(origin)) }

// Ops measures the requests of one server by operation.
type Ops struct {
	latency *prometheus.HistogramVec
	errors  *prometheus.CounterVec
	byName  sync.Map // string to *op; much cheaper than the vectors' own lookup
}

type op struct {
	latency prometheus.Histogram
	errors  atomic.Uint64
}

// NewOps registers PREFIX_duration_seconds and PREFIX_errors_total. what names the requests in the
// help texts. An operation's series appear when it is first observed.
func NewOps(r prometheus.Registerer, prefix, what string) *Ops {
	o := &Ops{
		latency: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: prefix + "_duration_seconds", Help: "Latency of " + what + ".", Buckets: Buckets,
		}, []string{"op"}),
		errors: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: prefix + "_errors_total", Help: "Errors returned for " + what + ", including ordinary ones such as a missing file.",
		}, []string{"op", "error"}),
	}
	r.MustRegister(o.latency, o.errors)
	return o
}

// Observe records a request that ends now. failure is empty if it succeeded.
func (o *Ops) Observe(name string, began Instant, failure string) {
	elapsed := time.Duration(Now() - began)
	found, ok := o.byName.Load(name)
	if !ok {
		found, _ = o.byName.LoadOrStore(name, &op{latency: o.latency.WithLabelValues(name).(prometheus.Histogram)})
	}
	op := found.(*op)
	op.latency.Observe(elapsed.Seconds())
	if failure != "" {
		op.errors.Add(1)
		o.errors.WithLabelValues(name, failure).Inc()
	}
}

var labelWords = strings.NewReplacer(" ", "_", "-", "_", "/", "_")

// Failure returns the label for an error's kind, such as "not_found", or "" for nil.
func Failure(err error) string {
	if err == nil {
		return ""
	}
	return labelWords.Replace(proto.KindOf(err).String())
}

// Totals describes all requests of one operation so far.
type Totals struct {
	Count, Errors uint64
	Seconds       float64
	Within        []uint64 // requests that took at most the corresponding bound in Buckets
}

// Totals returns the totals of each operation that has been observed.
func (o *Ops) Totals() map[string]Totals {
	all := map[string]Totals{}
	for name, found := range o.byName.Range {
		op := found.(*op)
		var m dto.Metric
		_ = op.latency.Write(&m) // a histogram never fails
		t := Totals{Count: m.Histogram.GetSampleCount(), Errors: op.errors.Load(), Seconds: m.Histogram.GetSampleSum()}
		for _, bucket := range m.Histogram.Bucket {
			t.Within = append(t.Within, bucket.GetCumulativeCount())
		}
		all[name.(string)] = t
	}
	return all
}
