package fusefs

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/internal/syncx"
)

// flagsTTL is how long the kernel's flags of the mount are cached.
const flagsTTL = 30 * time.Second

// watchFlags follows the kernel's mount flags, which a remount changes without notice. It polls,
// because kernels do not report every remount on the mount table. Remount also triggers it.
func (s *fileSystem) watchFlags() (stop func()) {
	ctx, stop := context.WithCancel(context.Background())
	s.remounted = s.readFlags
	s.readFlags()
	go syncx.Every(ctx, flagsTTL, nil, s.readFlags)
	return stop
}

// readFlags sets the access time mode without touching the mount. A detached mount keeps its last one.
func (s *fileSystem) readFlags() {
	table, err := mounts.Read()
	if err != nil {
		s.log.Error("cannot read the mount flags", "error", err)
	}
	if entry, ok := table.Of(s.device); ok {
		var opts Options
		opts.setFlags(&entry)
		s.setAtime(&opts)
	}
}
