package chunk

import (
	"cmp"
	"errors"
	"slices"
	"strconv"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/scrub"
	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/internal/metrics"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

// Ready returns nil while the chunkserver serves reads and has a disk that has not failed. Its
// errors name no address or path.
func (s *Server) Ready() error {
	switch {
	case s.ctx.Err() != nil:
		return errors.New("stopping")
	case !s.lease.Valid():
		return errors.New("no contact with a master")
	case !slices.ContainsFunc(s.store.Volumes(), func(vol *replica.Volume) bool { return !vol.Is(datadir.Failing) }):
		return errors.New("every disk has failed")
	}
	return nil
}

// measured registers the metrics, and returns a store that records its requests. Without
// Config.Metrics it returns the store itself.
func (s *Server) measured(plain pipeline.Store) pipeline.Store {
	r := s.config.Metrics
	if r == nil {
		return plain
	}
	bytes := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "distrifs_chunkserver_bytes_total", Help: "File data read and written, without short-circuit reads and incoming repair copies.",
	}, []string{"op"})
	r.MustRegister(bytes, metrics.Collector(s.collect))
	ops := metrics.NewOps(r, "distrifs_chunkserver_request", "requests on this chunkserver's own replicas")
	return &measuredStore{plain, ops, bytes.WithLabelValues("read"), bytes.WithLabelValues("write")}
}

func (s *Server) collect(scrape metrics.Scrape) {
	if own := s.source.Credentials(); own != nil {
		scrape.CertificateExpiry(own.Peer.Expires)
	}
	stats, scrubbed := s.store.Replicas().Stats(), uint64(0)
	for _, vol := range s.store.Volumes() {
		scrubbed += vol.ScrubbedBytes()
	}
	if node := s.store.Identity().Node(); node != 0 {
		scrape.With("node", strconv.Itoa(int(node))).Gauge("distrifs_chunkserver_info", "The chunkserver's id.", 1)
	}
	scrape.Gauge("distrifs_chunkserver_replicas", "Replicas stored.", float64(s.Chunks()))
	scrape.Gauge("distrifs_chunkserver_requests_in_flight", "Requests that are using a disk.", float64(s.store.InFlight()))
	scrape.Counter("distrifs_chunkserver_corrupt_replicas_total", "Replicas that a read or the scrub found corrupt.", stats.Corrupt)
	scrape.Counter("distrifs_chunkserver_moved_replicas_total", "Replicas moved between this server's disks.", stats.Moved)
	scrape.Counter("distrifs_chunkserver_scrubbed_bytes_total", "Data that the scrub has verified.", scrubbed)
	scrape.Counter("distrifs_chunkserver_cache_misses_total", "Replica files opened or created.", stats.Opened)
	scrape.Gauge("distrifs_chunkserver_cache_bytes", "Memory that holds the checksums of open replicas.", float64(stats.TableBytes))
	for i, vol := range s.store.Volumes() {
		disk := vol.Status()
		d := scrape.With("disk", strconv.Itoa(i))
		d.Flag("distrifs_chunkserver_disk_healthy", "Whether the disk is neither failed nor slow.", !disk.Sick || disk.Fault == proto.DiskDecommissioned)
		d.Gauge("distrifs_chunkserver_disk_size_bytes", "Size of the disk's filesystem.", float64(disk.TotalBytes))
		d.Gauge("distrifs_chunkserver_disk_free_bytes", "Space for new replicas; 0 if the disk has failed, hangs or is being drained.", float64(disk.FreeBytes))
		d.Gauge("distrifs_chunkserver_disk_inodes", "Inodes of the disk's filesystem; 0 if it has no limit.", float64(disk.TotalInodes))
		d.Gauge("distrifs_chunkserver_disk_free_inodes", "Free inodes of the disk's filesystem.", float64(disk.FreeInodes))
		d.Gauge("distrifs_chunkserver_disk_probe_seconds", "Median time for a 4 KiB write and sync.", float64(disk.LatencyUs)/1e6)
		d.Gauge("distrifs_chunkserver_disk_quarantined_files", "Files in the quarantine directory.", float64(disk.Quarantined))
		if s.config.ScrubPeriod < 0 {
			continue
		}
		progress := 1.0
		if disk.ScrubBytes > 0 {
			progress = float64(disk.ScrubDone) / float64(disk.ScrubBytes)
		}
		d.Gauge("distrifs_chunkserver_scrub_progress_ratio", "The verified share of the current scrub pass.", progress)
		if began := vol.ScrubStart(); !began.IsZero() {
			d.Gauge("distrifs_chunkserver_scrub_started_timestamp_seconds", "When the latest scrub pass began.", float64(began.Unix()))
		}
		if disk.ScrubFinished != 0 {
			d.Gauge("distrifs_chunkserver_scrub_finished_timestamp_seconds", "When the last scrub pass ended.", float64(disk.ScrubFinished))
		}
	}
	if period := s.config.ScrubPeriod; period >= 0 {
		scrape.Gauge("distrifs_chunkserver_scrub_period_seconds", "The time in which a scrub pass should finish.", cmp.Or(period, scrub.DefaultPeriod).Seconds())
	}
}

// measuredStore is a pipeline.Store that records latencies, errors and bytes.
type measuredStore struct {
	store         pipeline.Store
	ops           *metrics.Ops
	read, written prometheus.Counter
}

func (m *measuredStore) done(op string, began metrics.Instant, err error) error {
	m.ops.Observe(op, began, metrics.Failure(err))
	return err
}

func (m *measuredStore) Write(chunk uuid.UUID, v proto.Version, at changes.Stamp, off uint64, data []byte, sums []uint32, create bool) error {
	began := metrics.Now()
	err := m.store.Write(chunk, v, at, off, data, sums, create)
	if err == nil {
		m.written.Add(float64(len(data)))
	}
	return m.done("write", began, err)
}

func (m *measuredStore) Zero(chunk uuid.UUID, v proto.Version, at changes.Stamp, off, n uint64, create bool) error {
	began := metrics.Now()
	return m.done("zero", began, m.store.Zero(chunk, v, at, off, n, create))
}

func (m *measuredStore) Read(chunk uuid.UUID, v proto.Version, off uint64, dst []byte, sums []uint32) (int, error) {
	began := metrics.Now()
	n, err := m.store.Read(chunk, v, off, dst, sums)
	if err == nil {
		m.read.Add(float64(n))
	}
	return n, m.done("read", began, err)
}

func (m *measuredStore) Extent(chunk uuid.UUID, v proto.Version, off, n uint64) (start, end uint64, err error) {
	began := metrics.Now()
	start, end, err = m.store.Extent(chunk, v, off, n)
	return start, end, m.done("extent", began, err)
}

func (m *measuredStore) Sums(chunk uuid.UUID, v proto.Version, off, n uint64, dst []uint32) (length uint64, sums []uint32, err error) {
	began := metrics.Now()
	length, sums, err = m.store.Sums(chunk, v, off, n, dst)
	return length, sums, m.done("sums", began, err)
}

func (m *measuredStore) Sync(chunk uuid.UUID, v proto.Version) error {
	began := metrics.Now()
	return m.done("sync", began, m.store.Sync(chunk, v))
}
