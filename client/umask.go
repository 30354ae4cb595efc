package client

import (
	"os"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// creator is the credential with which the path layer creates files. Unless Options.Cred was given,
// it has the umask that the process has now.
func (c *Client) creator() Cred {
	cred := c.cred
	if c.opts.processUmask {
		cred.Umask = currentUmask()
	}
	return cred
}

// currentUmask prefers /proc, because umask(2) can read the mask only by changing it.
func currentUmask() uint32 {
	status, _ := os.ReadFile("/proc/thread-self/status") // on failure there is no field to parse
	_, rest, _ := strings.Cut(string(status), "\nUmask:\t")
	field, _, _ := strings.Cut(rest, "\n")
	if mask, err := strconv.ParseUint(field, 8, 32); err == nil {
		return uint32(mask)
	}
	return umaskWithoutProc()
}

// umaskWithoutProc swaps the mask only once. A file created in that instant is private.
var umaskWithoutProc = sync.OnceValue(func() uint32 {
	mask := unix.Umask(0o077)
	unix.Umask(mask)
	return uint32(mask)
})
