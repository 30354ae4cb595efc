package local

import (
	"context"
	"fmt"
	"os"
	"os/exec"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/clusterdir"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/proc"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/supervisor"
)

// formatDeleted gives a new directory to each chunkserver that has run before and whose directory is
// gone. It would otherwise wait for its disk. One that is only empty may be a mount point, and stays.
func formatDeleted(ctx context.Context, clusterDir string, children []*supervisor.Child) error {
	for _, child := range children {
		if _, err := os.Stat(child.Log); err != nil || child.Role != proc.RoleChunkserver {
			continue
		}
		dir := clusterdir.ChunkserverDir(clusterDir, child.Index)
		if os.Mkdir(dir, 0o700) != nil {
			continue
		}
		if out, err := exec.CommandContext(ctx, child.Argv[0], "--format", "--dir", dir).CombinedOutput(); err != nil {
			return fmt.Errorf("format %s: %w: %s", dir, err, out)
		}
	}
	return nil
}
