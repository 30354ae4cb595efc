// Package monitor is the HTTP server of a master, chunkserver or mount: /metrics, /healthz, /readyz
// and, on request, /debug/pprof/.
//
// These endpoints ask for no credentials, so that Prometheus and load balancers reach them in a
// secure cluster too. Except for the profiles, they must reveal no name or path.
//
// The server starts before the service that it reports on, which may take long to load its state.
// Until Server.Started is called, it is healthy but not ready.
package monitor
