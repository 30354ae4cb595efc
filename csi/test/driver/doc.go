// Package driver tests distrifs-csi without Kubernetes, on real secure clusters: with csi-sanity,
// with the calls that the sidecars and the kubelet make, and with its processes stopped, replaced and
// killed as their containers would be. It also lints the chart. It needs root.
package driver
