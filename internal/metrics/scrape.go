package metrics

import (
	"maps"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Collector reports values that are kept elsewhere. It runs at each scrape, so it must neither wait
// for a disk or a peer nor visit every file or chunk.
type Collector func(Scrape)

// Describe implements prometheus.Collector. It describes nothing, because the set of metrics
// varies, for example with the leadership.
func (Collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c Collector) Collect(out chan<- prometheus.Metric) { c(Scrape{out: out}) }

// Scrape receives the values of a Collector.
type Scrape struct {
	out    chan<- prometheus.Metric
	labels prometheus.Labels
}

// With returns a Scrape that adds a label to its values.
func (s Scrape) With(label, value string) Scrape {
	labels := prometheus.Labels{label: value}
	maps.Copy(labels, s.labels)
	return Scrape{s.out, labels}
}

// Gauge reports a value that may go up and down.
func (s Scrape) Gauge(name, help string, value float64) {
	s.send(name, help, prometheus.GaugeValue, value)
}

// Counter reports a value that only grows, until a restart.
func (s Scrape) Counter(name, help string, value uint64) {
	s.send(name, help, prometheus.CounterValue, float64(value))
}

// Flag reports a gauge that is 1 or 0.
func (s Scrape) Flag(name, help string, set bool) {
	value := 0.0
	if set {
		value = 1
	}
	s.Gauge(name, help, value)
}

// CertificateExpiry reports when the certificate of this process expires.
func (s Scrape) CertificateExpiry(expires time.Time) {
	s.Gauge("distrifs_certificate_expiry_timestamp_seconds", "When this process's certificate expires.", float64(expires.Unix()))
}

func (s Scrape) send(name, help string, kind prometheus.ValueType, value float64) {
	desc := prometheus.NewDesc(name, help, nil, s.labels)
	metric, err := prometheus.NewConstMetric(desc, kind, value)
	if err != nil {
		metric = prometheus.NewInvalidMetric(desc, err)
	}
	s.out <- metric
}
