package oracle

import (
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/kernels"
)

// gaps is the set of features that the local side lacks on this kernel.
type gaps uint64

const (
	noDirectIO gaps = 1 << iota
	noUserXattrs
	noSecurityCheck
	coarseTimes
)

func probeGaps(t *testing.T) (g gaps) {
	for _, p := range []struct {
		gap     gaps
		feature *kernels.Feature
		leftOut string
	}{
		{noDirectIO, kernels.TmpfsDirectIO, "O_DIRECT on the local side"},
		{noUserXattrs, kernels.TmpfsUserXattrs, "calls on user.* xattrs"},
		{noSecurityCheck, kernels.SecurityXattrCheck, "unprivileged changes of security.* xattrs"},
		{coarseTimes, kernels.TmpfsFineTimes, "comparing times that changed twice in a clock tick"},
	} {
		if p.feature.Missing(t, p.leftOut) {
			g |= p.gap
		}
	}
	return g
}

// excludes reports whether the local side cannot give the right answer to a call.
func (g gaps) excludes(c *call) bool {
	changes := strings.HasSuffix(c.op.name, "setxattr") || strings.HasSuffix(c.op.name, "removexattr")
	return g&noUserXattrs != 0 && strings.HasPrefix(c.name, "user.") ||
		g&noSecurityCheck != 0 && strings.HasPrefix(c.name, "security.") && changes && identities[c.worker].uid != 0
}

// openat stands in for O_DIRECT where tmpfs lacks it. Newer kernels ignore the flag on regular
// files of a tmpfs and refuse it on the rest.
func (g gaps) openat(dir int, path string, flags int, mode uint32) (int, error) {
	if g&noDirectIO == 0 || flags&(unix.O_DIRECT|unix.O_PATH) != unix.O_DIRECT {
		return unix.Openat(dir, path, flags, mode)
	}
	fd, err := unix.Openat(dir, path, flags&^unix.O_DIRECT, mode)
	var st unix.Stat_t
	if err == nil && unix.Fstat(fd, &st) == nil && st.Mode&unix.S_IFMT != unix.S_IFREG {
		unix.Close(fd)
		return -1, unix.EINVAL
	}
	return fd, err
}
