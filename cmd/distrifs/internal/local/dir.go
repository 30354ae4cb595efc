//go:build linux

package local

import (
	"fmt"
	"path/filepath"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/clusterdir"
	"github.com/distrifs/distrifs/internal/printable"
)

const defaultDirHelp = " (default /var/lib/distrifs/local for root, otherwise ~/.local/share/distrifs/local)"

// resolveDir returns the absolute path for a value of --dir.
func resolveDir(flag string) (string, error) {
	if flag == "" {
		return clusterdir.FindDefault()
	}
	return filepath.Abs(flag)
}

// explainFormerDir keeps a new, empty cluster from taking the place of one in the former default
// directory.
func explainFormerDir() error {
	dir, err := clusterdir.DefaultDir()
	if err != nil {
		return err
	}
	return fmt.Errorf("your cluster is in %[1]s, which a reboot may empty; move it with: distrifs down && mkdir -p %[2]s && mv -T %[1]s %[3]s; "+
		"or leave it there with --dir %[1]s", printable.Word(clusterdir.FormerDir), printable.Word(filepath.Dir(dir)), printable.Word(dir))
}
