// Package pagecache coordinates tests that empty the host's page cache with tests that depend on its
// contents. They may run in different processes, so the only lock is a flock on the kernel's control
// file. A test must not call Drop between Keep and its release.
package pagecache
