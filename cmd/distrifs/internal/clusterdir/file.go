//go:build linux

package clusterdir

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/proc"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/rawjson"
)

// fileFormat is raised when an older distrifs could misread cluster.json.
const fileFormat = 1

// maxFileSize bounds what is read of a cluster.json, in bytes.
const maxFileSize = 1 << 20

// File is DIR/cluster.json.
type File struct {
	Format     int            `json:"format"`
	Settings   Settings       `json:"settings"`
	Boot       string         `json:"boot"`                 // of the kernel that the pids belong to
	Supervisor *proc.Process  `json:"supervisor,omitempty"` // absent when the cluster is down
	Processes  []proc.Process `json:"processes"`            // in the order they were started
	StopError  string         `json:"stop_error,omitempty"` // of the supervisor, until 'down' has reported it

	Masters    []Master `json:"masters,omitempty"`     // the group, also while it is down
	MasterDirs int      `json:"master_dirs,omitempty"` // masters ever created, removed ones included

	HTTP map[string]string `json:"http_addresses,omitempty"` // by ROLE-INDEX, also while it is down
}

// Read loads cluster.json. It returns fs.ErrNotExist if dir holds no cluster.
func Read(dir string) (*File, error) {
	path := FilePath(dir)
	text, err := disk.ReadFile(disk.OS, path, maxFileSize)
	if err != nil {
		return nil, err
	}
	file, err := decode(text)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	return file, nil
}

func decode(text []byte) (*File, error) {
	var file File
	err := rawjson.Unmarshal(text, &file)
	if err == nil && file.Format == fileFormat {
		err = file.checkMasters()
	}
	if err != nil {
		return nil, fmt.Errorf("%w: the file is damaged or was not written by distrifs; remove it if none of the cluster's processes is running", err)
	}
	if file.Format != fileFormat {
		return nil, fmt.Errorf("unsupported format %d (expected %d); use the version of distrifs that wrote it", file.Format, fileFormat)
	}
	return &file, nil
}

// Write replaces cluster.json atomically. The caller holds the lock.
func (f *File) Write(dir string) error {
	f.Format = fileFormat
	if f.Processes == nil {
		f.Processes = []proc.Process{}
	}
	text, err := rawjson.MarshalIndent(f, "")
	if err != nil {
		return err
	}
	return disk.ReplaceFile(disk.OS, FilePath(dir), append(text, '\n'), 0o644)
}

// IsUp reports whether the file lists processes of this boot.
func (f *File) IsUp() bool {
	boot, err := boottime.BootID()
	return err == nil && f.Boot == boot && len(f.Processes) > 0
}

// ExplainMissing explains a missing cluster.json.
func ExplainMissing(dir string, err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s: no cluster found; --dir must be the directory given to 'distrifs up'", dir)
	}
	return err
}
