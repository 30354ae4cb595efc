// Package mounting tests the life of a mount: how the system makes and ends it, how it survives
// upgrades and crashes of its processes, and how it runs under a memory limit.
//
// mount(8) looks for helpers only in /sbin. The tests of type system install them elsewhere, and lay
// that over /sbin in a mount namespace of their own, so nothing on the machine changes. They may run in
// parallel if they mount only there: a new namespace briefly holds copies of all mounts outside it.
//
// The tests of type scene hold files open in the test process. They must not run in parallel, because
// starting any program would close, and so flush, those files.
//
// The memory limit is a real cgroup below the test's own if the host lets it make one: with cgroup v1,
// or with v2 where the memory controller is enabled for children, as in make test-kernels. Otherwise
// the mount is told the limit. Either way its peak resident size must stay below it.
package mounting
