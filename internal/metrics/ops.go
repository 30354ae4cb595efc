package metrics

import (
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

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
	byName  sync.Map // string to prometheus.Observer; much cheaper than the vectors' own lookup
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
		found, _ = o.byName.LoadOrStore(name, o.latency.WithLabelValues(name))
	}
	found.(prometheus.Observer).Observe(elapsed.Seconds())
	if failure != "" {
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
