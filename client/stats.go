package client

import (
	"time"

	"github.com/distrifs/distrifs/client/internal/view"
)

// CacheStats counts the requests that one of the metadata caches could and could not answer.
type CacheStats struct{ Hits, Misses uint64 }

// Stats describes a client's state and counts its activity since [Dial].
type Stats struct {
	// Connected is true while the session is known to exist at the master.
	Connected bool
	// SessionsExpired counts the sessions that the master has ended.
	SessionsExpired uint64
	// CertificateExpires is zero if the client has no credentials.
	CertificateExpires time.Time

	// Entries, Attributes and Listings describe the caches behind Lookup, GetAttr and ReadDir.
	Entries, Attributes, Listings CacheStats
	// Recalls counts the leases that the master has asked back.
	Recalls uint64
	// EntryWaits counts the calls and recalls that waited for a timer because the kernel had cached
	// directory entries, and TurnWaits the recalls that were postponed for a busy reader or writer.
	EntryWaits, TurnWaits uint64
	// ExpiryWaits counts the waits for entries that were about to time out anyway. EntryWaits does
	// not include them.
	ExpiryWaits uint64

	// DirtyBytes is the written data that chunkservers have yet to acknowledge.
	DirtyBytes int64
	// LocalReads counts short-circuit reads, and RemoteReads those that a chunkserver served.
	LocalReads, RemoteReads uint64
	// HedgedReads counts reads that also went to a second replica because the first was slow.
	HedgedReads uint64
	// DiskCache describes [Options.CacheDir].
	DiskCache DiskCacheStats
}

// Stats returns the current counters. It does not contact any server.
func (c *Client) Stats() Stats {
	cache := func(h *view.HitCounter) CacheStats { return CacheStats{h.Hits.Load(), h.Misses.Load()} }
	s := Stats{
		Connected: c.sessions.Peek(true) != nil, SessionsExpired: c.sessions.ExpiredSessions(),
		Entries: cache(&c.view.Entries), Attributes: cache(&c.view.Attributes), Listings: cache(&c.view.Listings),
		Recalls: c.cache.Recalls(), DirtyBytes: c.files.DirtyBytes(),
	}
	s.EntryWaits, s.ExpiryWaits, s.TurnWaits = c.cache.TimerWaits()
	s.LocalReads, s.RemoteReads, s.HedgedReads = c.replicas.Counts()
	if c.disk != nil {
		s.DiskCache = c.disk.Stats()
	}
	if own := c.opts.source.Credentials(); own != nil {
		s.CertificateExpires = own.Peer.Expires
	}
	return s
}
