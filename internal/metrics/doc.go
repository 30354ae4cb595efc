// Package metrics holds what the servers and the mount share to export Prometheus metrics:
// per-operation latency and error counts, and collectors that read existing counters at a scrape.
//
// Metrics are served without authentication. A label therefore holds only a number or a word from
// a fixed set: never a path, a host or client name, or the text of an error.
//
// Nothing is registered globally, so one process may run many servers. Nothing here blocks.
package metrics
