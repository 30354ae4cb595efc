package meta

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/distrifs/distrifs/proto/pb"
)

// gather returns the counters and gauges by name and label values, such as "name a b".
func gather(t *testing.T, r *prometheus.Registry) map[string]float64 {
	t.Helper()
	families, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	values := map[string]float64{}
	for _, family := range families {
		for _, m := range family.Metric {
			key := family.GetName()
			for _, label := range m.Label {
				key += " " + label.GetValue()
			}
			values[key] = m.Gauge.GetValue() + m.Counter.GetValue() + float64(m.Histogram.GetSampleCount())
		}
	}
	return values
}

func TestMetricsFollowTheCluster(t *testing.T) {
	r := prometheus.NewRegistry()
	inCluster(t, 3, Config{Metrics: r}, func(c *cluster) {
		expect := func(want map[string]float64) {
			c.t.Helper()
			time.Sleep(12 * time.Second) // past DeadAfter and a repair scan
			got := gather(c.t, r)
			for name, value := range want {
				if has, ok := got["distrifs_"+name]; !ok || has != value {
					c.t.Errorf("%s is %v (present: %v), want %v", name, has, ok, value)
				}
			}
		}
		one := c.connect(&pb.Hello{})
		defer one.vanish()
		one.write(one.file("a"))
		one.write(one.file("b"))
		if _, err := one.api().Lookup(c.t.Context(), &pb.LookupRequest{Caller: one.asks(), Parent: 1, Name: []byte("c")}); err == nil {
			c.t.Fatal("found a file that does not exist")
		}
		expect(map[string]float64{
			"master_leader": 1, "master_request_duration_seconds Create": 2, "master_request_errors_total not_found Lookup": 1,
			"cluster_inodes file": 2, "cluster_file_bytes": 200, "cluster_chunks": 2, "cluster_chunkservers alive": 3,
			"cluster_chunks_under_replicated": 0, "cluster_chunks_missing": 0, "cluster_writable": 1,
		})
		c.node(1).kill()
		expect(map[string]float64{
			"cluster_chunkserver_up 1": 0, "cluster_chunkserver_up 2": 1, "cluster_chunkservers dead": 1,
			"cluster_chunks_under_replicated": 2, "cluster_chunks_missing": 0, "cluster_writable": 1,
		})
		c.node(2).kill()
		c.node(3).kill()
		expect(map[string]float64{"cluster_chunks_under_replicated": 0, "cluster_chunks_missing": 2, "cluster_writable": 0})
		if err := c.master.Ready(); err != nil {
			c.t.Errorf("a leader without chunkservers is not ready: %v", err)
		}
	})
}
