// Package monitoring tests the HTTP endpoints of the real programs, and the alert rules and the
// dashboard in monitoring/ with a real Prometheus. test/deps installs prometheus and promtool.
package monitoring
