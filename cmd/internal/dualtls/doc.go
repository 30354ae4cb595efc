// Package dualtls serves TLS and plaintext on one port, so that a browser can log in over TLS while
// scrapers and health checks need no certificate. A connection's first byte decides.
//
// A Listener waits for that byte in a goroutine for each connection, for a limited time. The
// listener that it wraps must limit the number of connections. Certificate.mu is a leaf.
package dualtls
