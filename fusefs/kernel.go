package fusefs

import (
	"fmt"
	"log/slog"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/fusefs/internal/mountpoint"
	"github.com/distrifs/distrifs/fusefs/internal/probe"
	"github.com/distrifs/distrifs/fusefs/internal/sentinel"
	"github.com/distrifs/distrifs/fusefs/internal/transport"
	"github.com/distrifs/distrifs/internal/succession"
)

// HelperName is the name of a short-lived child process, which makes system calls on a mount. It
// runs the calling program, and ends before that reaches main.
const HelperName = sentinel.HelperName

// KernelGap is something that the kernel lacks, and that a mount can do without.
type KernelGap = transport.Gap

// ProbeKernel tries the kernel's FUSE on a private mount, and returns what it lacks. It fails with
// NotSupported if Mount would refuse this kernel, and with another error if this process cannot mount.
func ProbeKernel() ([]KernelGap, error) {
	r, err := probe.Run(anyPrivateMount)
	if err != nil {
		return nil, fmt.Errorf("cannot mount: %v", err) // without its kind
	}
	return gapsOf(r.Offered, r.Quirks), r.Offered.Check()
}

func anyPrivateMount() (device, root int, err error) {
	if device, root, err = mountpoint.Private(); err != nil {
		return mountpoint.PrivateByTempDir()
	}
	return device, root, nil
}

// findQuirks probes the kernel. If it cannot, it assumes all quirks, which is right on any kernel.
func findQuirks(mount func() (device, root int, err error), log *slog.Logger) succession.Quirks {
	r, err := probe.Run(mount)
	if err != nil {
		log.Info("cannot probe the kernel; assuming that it has all known faults", "error", err)
		return succession.Quirks{WeakExpiry: true, FragileCounts: true}
	}
	return r.Quirks
}

func gapsOf(offered transport.Features, quirks succession.Quirks) []KernelGap {
	gaps := offered.Gaps()
	if quirks.WeakExpiry && offered.Has(fuse.CAP_HAS_EXPIRE_ONLY) {
		gaps = append(gaps, KernelGap{Feature: "reliable entry notifications", Effect: "the kernel caches no directory entries, so lookups are slower"})
	}
	if quirks.FragileCounts {
		gaps = append(gaps, KernelGap{Feature: "reliable short reads", Effect: "a read can fail with EINTR while another mount truncates the file"})
	}
	if quirks.NoSyncFS {
		gaps = append(gaps, KernelGap{Feature: "a way to pass syncfs on", Effect: "sync and syncfs wait for nothing; use 'sync MOUNTPOINT'"})
	}
	return gaps
}
