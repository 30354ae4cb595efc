package operators

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

type prometheus struct {
	t       *testing.T
	address string
}

// startPrometheus runs the shipped configuration and rules, with other targets and intervals.
func startPrometheus(t *testing.T, c *cluster.Cluster, targets []string) prometheus {
	dir, p := t.TempDir(), prometheus{t, "127.0.0.1:" + strconv.Itoa(cluster.FreePort(t))}
	config, _, _ := strings.Cut(shipped(t, "monitoring/prometheus.yml"), "- targets:")
	// The interval also limits a scrape's duration, and a scrape that times out resets pending alerts.
	faster := strings.NewReplacer("scrape_interval: 15s", "scrape_interval: 5s", "evaluation_interval: 15s", "evaluation_interval: 1s")
	config = faster.Replace(config) + "- targets: ['" + strings.Join(targets, "', '") + "']\n"
	expect.NoError(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(config), 0o644))
	expect.NoError(t, os.WriteFile(filepath.Join(dir, "alerts.yml"), []byte(shipped(t, "monitoring/alerts.yml")), 0o644))
	job := c.Command(dir, program(t, "prometheus"), "--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address="+p.address)
	t.Cleanup(job.Kill)
	return p
}

// query returns the labels of each series that an instant query gives.
func (p prometheus) query(expr string) (series []map[string]string, err error) {
	status, body, err := get(p.address, "/api/v1/query?query="+url.QueryEscape(expr))
	if err != nil || status != 200 {
		return nil, fmt.Errorf("%d %s: %v", status, body, err)
	}
	var reply struct {
		Data struct {
			Result []struct{ Metric map[string]string }
		}
	}
	err = json.Unmarshal([]byte(body), &reply)
	for _, result := range reply.Data.Result {
		series = append(series, result.Metric)
	}
	return series, err
}

// await waits until a query gives at least one series.
func (p prometheus) await(expr string) {
	p.t.Helper()
	cluster.Until(p.t, limit, expr+" has a result", func() error {
		series, err := p.query(expr)
		if err == nil && len(series) == 0 {
			err = os.ErrNotExist
		}
		if err != nil {
			time.Sleep(250 * time.Millisecond)
		}
		return err
	})
}

func dashboardQueries(t *testing.T) (queries []string) {
	var dashboard struct {
		Panels []struct {
			Type, Title string
			Targets     []struct{ Expr string }
		}
	}
	expect.NoError(t, json.Unmarshal([]byte(shipped(t, "monitoring/dashboard.json")), &dashboard))
	variables := strings.NewReplacer("$job", "distrifs", "$__rate_interval", "1m")
	for _, panel := range dashboard.Panels {
		if len(panel.Targets) == 0 && panel.Type != "row" {
			t.Errorf("the panel %q has no query", panel.Title)
		}
		for _, target := range panel.Targets {
			queries = append(queries, variables.Replace(target.Expr))
		}
	}
	if len(queries) < 40 {
		t.Fatalf("found only %d queries", len(queries))
	}
	return queries
}

func TestPrometheusSeesAChunkserverDie(t *testing.T) {
	cluster.WithRaceDetector(t)
	t.Parallel()
	const http, secret = "--http=127.0.0.1:0", "confidential"
	c := cluster.Start(t, cluster.Options{
		Secure: true, Memory: true,
		MasterArgs: []string{http, "--backup-dir", filepath.Join(t.TempDir(), secret), "--backup-every=2s"},
		ChunkdArgs: []string{http, "--scrub-period=1s"},
	})
	withCache := "http=127.0.0.1:0"
	if !cluster.WithoutLeases() {
		withCache += ",cache-dir=" + filepath.Join(t.TempDir(), secret)
	}
	writer, reader := c.Mount("-o", withCache), c.Mount(http, "-o", "no-short-circuit,io-timeout=3s")
	var targets []string
	for _, p := range append([]*cluster.Process{c.Master, writer.Process, reader.Process}, c.Chunkservers...) {
		targets = append(targets, httpAddress(t, p))
		await(t, httpAddress(t, p), "/readyz", 200, "ok")
	}
	p := startPrometheus(t, c, targets)
	c.Tool("quota", "set", ":/", "--bytes", "1T").Must()
	c.Tool("mkdir", ":/mirrored").Must()
	c.Tool("mirror", ":/mirrored", ":/copy", "--once").Must()

	c.Shell(c.Dir, fmt.Sprintf(`dd if=/dev/urandom of=%[1]s/%[3]s bs=64K count=16 conv=fsync && cat %[2]s/%[3]s >/dev/null &&
		ls -l %[2]s && ! rmdir %[2]s/%[3]s && ! mkdir %[2]s/absent/below`, writer.Path, reader.Path, secret))
	await(t, targets[1], "/metrics", 200, `distrifs_mount_bytes_total{op="write"} 1.048576e+06`)
	await(t, targets[2], "/metrics", 200, `distrifs_mount_bytes_total{op="read"} 1.048576e+06`)
	await(t, targets[3], "/metrics", 200, `distrifs_chunkserver_bytes_total{op="write"} 1.048576e+06`)
	provokeErrors(t, c, writer, secret)

	p.await(`count(up == 1) == 6 and count(distrifs_certificate_expiry_timestamp_seconds - time() > 29 * 86400) == 6`)
	p.await(`sum(distrifs_mount_replica_reads_total{source="remote"}) > 0 and sum(distrifs_mount_cache_misses_total) > 0`)
	p.await(`distrifs_master_backup_age_seconds`)
	p.await(`distrifs_cluster_quota_used_ratio > 0`)
	p.await(`count(distrifs_cluster_mirror_lag_seconds) == 2`)
	p.await(`distrifs_chunkserver_scrub_finished_timestamp_seconds`)
	if !cluster.WithoutLeases() {
		p.await(`sum(distrifs_mount_lease_recalls_total) > 0 and sum(distrifs_cluster_lease_recalls_total) > 0`)
	}
	if firing, err := p.query(`ALERTS{alertstate="firing"}`); err != nil || len(firing) > 0 {
		t.Errorf("a healthy cluster has the alerts %v, %v", firing, err)
	}

	damageAFile(t, c, writer, reader)
	p.await(`ALERTS{alertname="DistriFSMountIOErrors", alertstate="firing", instance="` + targets[2] + `"}`)
	p.await(`ALERTS{alertname="DistriFSCorruptReplicas", alertstate="firing"}`)

	victim := c.Chunkservers[1]
	node := matches(`distrifs_chunkserver_info\{node="(\d+)"\}`, await(t, httpAddress(t, victim), "/metrics", 200, "chunkserver_info"))[0]
	var all string
	for _, target := range targets {
		all += await(t, target, "/metrics", 200, "")
	}
	victim.Kill()
	all += await(t, targets[0], "/metrics", 200, `distrifs_cluster_problem{code="dead_chunkservers"} 1`)
	for _, query := range dashboardQueries(t) {
		p.await(query)
	}
	checkExposition(t, all, secret, c.Dir, "127.0.0.1", "mount-0", "chunkserver-0")
	p.await(`ALERTS{alertname="DistriFSChunkserverDown", alertstate="firing", node="` + node + `"}`)
	p.await(`count(ALERTS{alertname="DistriFSChunkserverDown"}) == 1`)
	p.await(`ALERTS{alertname="DistriFSUnderReplicated"}`)
	if rules := await(t, p.address, "/api/v1/rules", 200, "Chunkserver "+node+" of distrifs is dead."); strings.Contains(rules, `"health":"err"`) {
		t.Errorf("a rule fails: %s", rules)
	}

	victim.Launch()
	p.await(`absent(ALERTS{alertname=~"DistriFS(ChunkserverDown|UnderReplicated)"})`)
}

// checkExposition compares the metrics of all roles with the rules, the dashboard and the names that
// users rely on.
func checkExposition(t *testing.T, text string, private ...string) {
	t.Helper()
	for _, word := range private {
		if strings.Contains(text, word) {
			t.Errorf("the metrics reveal %q", word)
		}
	}
	exported := matches(`# TYPE (distrifs_\w+)`, text)
	explained := matches(`(?m)^# HELP (distrifs_\w+) [A-Z].* .*\.$`, text)
	promised := strings.Fields(shipped(t, "test/operators/testdata/metrics.txt"))
	for _, name := range exported {
		if !slices.Contains(explained, name) {
			t.Errorf("the help of %s does not explain it", name)
		}
		if !slices.Contains(promised, name) {
			t.Errorf("testdata/metrics.txt lacks %s", name)
		}
	}
	histogramPart := regexp.MustCompile(`_seconds_(bucket|count)$`)
	used := matches(`(distrifs_\w+)`, shipped(t, "monitoring/alerts.yml")+shipped(t, "monitoring/dashboard.json"))
	for _, name := range append(used, promised...) {
		if cluster.WithoutLeases() && strings.HasPrefix(name, "distrifs_mount_disk_cache_") {
			continue // a disk cache needs leases
		}
		if !slices.Contains(exported, histogramPart.ReplaceAllString(name, "_seconds")) {
			t.Errorf("no process exports %s", name)
		}
	}
}

// provokeErrors makes a mount and the master each return an error.
func provokeErrors(t *testing.T, c *cluster.Cluster, m *cluster.Mount, name string) {
	dir := filepath.Join(m.Path, name+".d")
	expect.NoError(t, os.MkdirAll(filepath.Join(dir, "below"), 0o755))
	if err := os.Remove(dir); err == nil {
		t.Fatal("removed a directory that is not empty")
	}
	await(t, httpAddress(t, m.Process), "/metrics", 200, `distrifs_mount_request_errors_total{error="ENOTEMPTY",op="rmdir"} 1`)
	sdk := c.Client()
	if _, err := sdk.ReadLink(t.Context(), sdk.Root()); err == nil {
		t.Fatal("the root is a symlink")
	}
	await(t, httpAddress(t, c.Master), "/metrics", 200, `op="ReadLink"} 1`)
}

// damageAFile overwrites all replicas of a new file, so that reading it fails.
func damageAFile(t *testing.T, c *cluster.Cluster, writer, reader *cluster.Mount) {
	const content = "to be damaged"
	c.Shell(writer.Path, "printf '"+content+"' | dd of=damaged conv=fsync")
	for _, replicas := range c.ChunkFiles() {
		for _, replica := range replicas {
			f, err := os.OpenFile(replica.Path, os.O_RDWR, 0)
			expect.NoError(t, err)
			head := make([]byte, len(content))
			if _, err = f.ReadAt(head, 0); err == nil && string(head) == content {
				_, err = f.WriteAt([]byte("XX"), 0)
			}
			expect.NoError(t, err, f.Close())
		}
	}
	if _, err := os.ReadFile(filepath.Join(reader.Path, "damaged")); !errors.Is(err, syscall.EIO) {
		t.Fatalf("reading a damaged file: %v", err)
	}
	expect.NoError(t, os.Remove(filepath.Join(writer.Path, "damaged")))
}
