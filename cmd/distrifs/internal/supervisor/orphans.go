//go:build linux

package supervisor

import (
	"errors"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/clusterdir"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/mountpoint"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/proc"
	"github.com/distrifs/distrifs/internal/boottime"
)

// StopOrphans stops the processes of a supervisor that has died: the mount first, the masters last.
// It skips records from an earlier boot, and pids that have been reused.
func StopOrphans(file *clusterdir.File) error {
	boot, err := boottime.BootID()
	if err != nil {
		return err
	}
	var errs []error
	for _, role := range []string{proc.RoleMount, proc.RoleChunkserver, proc.RoleMaster} {
		for _, p := range file.Processes {
			if p.Role != role {
				continue
			}
			if file.Boot == boot {
				errs = append(errs, p.Stop(StopGrace))
			}
			if role == proc.RoleMount {
				errs = append(errs, mountpoint.DetachStale(p.Address))
			}
		}
	}
	return errors.Join(errs...)
}
