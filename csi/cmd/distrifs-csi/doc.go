// Command distrifs-csi is the Kubernetes CSI driver. The Helm chart runs it in three roles: as the
// controller, and on each node as the node plugin and as the keeper. See docs/KUBERNETES.md.
package main
