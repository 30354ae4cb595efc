// Package kubernetes installs the Helm chart on a real one-node Kubernetes, with the real sidecars,
// and disturbs the driver under running pods. The script run starts it in private namespaces.
//
// The node has no pod network and no cgroups. So all pods use the node's network, limits have no
// effect, and the test itself kills the workers of a container that it kills.
package kubernetes
