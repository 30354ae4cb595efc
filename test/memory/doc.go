// Package memory runs a mount under a memory limit.
//
// The limit is a real cgroup below the test's own if the host lets it make one: with cgroup v1, or
// with v2 where the memory controller is enabled for children, as in make test-kernels. Otherwise
// the mount is told the limit. Either way its peak resident size must stay below it.
package memory
