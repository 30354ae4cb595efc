package fusefs

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/metrics"
)

// registerClient exports the counters of the mount's client, unless r is nil.
func registerClient(r prometheus.Registerer, c *client.Client) {
	if r == nil {
		return
	}
	r.MustRegister(metrics.Collector(func(s metrics.Scrape) {
		stats := c.Stats()
		if !stats.CertificateExpires.IsZero() {
			s.CertificateExpiry(stats.CertificateExpires)
		}
		for name, cache := range map[string]client.CacheStats{"entry": stats.Entries, "attribute": stats.Attributes, "listing": stats.Listings} {
			s := s.With("cache", name)
			s.Counter("distrifs_mount_cache_hits_total", "Metadata requests that the mount's cache answered.", cache.Hits)
			s.Counter("distrifs_mount_cache_misses_total", "Metadata requests that needed the master.", cache.Misses)
		}
		for source, count := range map[string]uint64{"local": stats.LocalReads, "remote": stats.RemoteReads} {
			s.With("source", source).Counter("distrifs_mount_replica_reads_total", "Reads of replicas: short-circuit, or from a chunkserver.", count)
		}
		s.Counter("distrifs_mount_hedged_reads_total", "Reads that also went to a second replica.", stats.HedgedReads)
		s.Counter("distrifs_mount_lease_recalls_total", "Leases that the master has asked back.", stats.Recalls)
		for reason, count := range map[string]uint64{"entries": stats.EntryWaits, "expiry": stats.ExpiryWaits, "turn": stats.TurnWaits} {
			s.With("reason", reason).Counter("distrifs_mount_timer_waits_total",
				"Waits for the kernel's cached directory entries to time out, and recalls postponed for a busy reader or writer.", count)
		}
		s.Counter("distrifs_mount_sessions_expired_total", "Sessions that the master has ended.", stats.SessionsExpired)
		s.Gauge("distrifs_mount_dirty_bytes", "Written data that chunkservers have yet to acknowledge.", float64(stats.DirtyBytes))
		if stats.DiskCache.Size > 0 {
			scrapeDiskCache(s, &stats.DiskCache)
		}
	}))
}

func scrapeDiskCache(s metrics.Scrape, stats *client.DiskCacheStats) {
	s.Counter("distrifs_mount_disk_cache_hit_bytes_total", "File data that the disk cache has supplied.", stats.Hits)
	s.Counter("distrifs_mount_disk_cache_miss_bytes_total", "File data that came from chunkservers instead.", stats.Misses)
	s.Counter("distrifs_mount_disk_cache_dropped_bytes_total", "File data that the cache disk did not take.", stats.Dropped)
	s.Counter("distrifs_mount_disk_cache_evicted_bytes_total", "Space that was freed for newer data.", stats.Evicted)
	s.Counter("distrifs_mount_disk_cache_errors_total", "Failed, damaged and overdue operations of the cache disk.", stats.Errors)
	s.Gauge("distrifs_mount_disk_cache_used_bytes", "Space that the disk cache takes.", float64(stats.Used))
	s.Gauge("distrifs_mount_disk_cache_size_bytes", "Space that it may take.", float64(stats.Size))
}

// registerCrashes exports how many earlier workers of the mount have crashed, unless r is nil.
func registerCrashes(r prometheus.Registerer, crashes uint64) {
	if r != nil {
		r.MustRegister(metrics.Collector(func(s metrics.Scrape) {
			s.Counter("distrifs_mount_crashes_total", "Workers of the mount that have crashed or were killed.", crashes)
		}))
	}
}
