package security

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/time/rate"

	"github.com/distrifs/distrifs/internal/disk"
)

const (
	// AuditName is the audit log in a master's directory. Its predecessor has the suffix ".1".
	AuditName  = "audit.log"
	auditLimit = 16 << 20
	auditQueue = 4096 // records
)

// AuditFile appends records to the audit log in the background, so that a hanging disk stalls no
// request. It opens the file for each batch, so the file may be moved away at any time.
type AuditFile struct {
	fs      disk.FS
	path    string
	log     *slog.Logger
	records chan []byte
}

// NewAuditFile creates nothing until there is a record. Run must be started.
func NewAuditFile(fsys disk.FS, dir string, log *slog.Logger) *AuditFile {
	return &AuditFile{fs: fsys, path: filepath.Join(dir, AuditName), log: log, records: make(chan []byte, auditQueue)}
}

// Write queues one record.
func (f *AuditFile) Write(record []byte) (int, error) {
	select {
	case f.records <- bytes.Clone(record):
		return len(record), nil
	default:
		return 0, errors.New("the audit log's disk is too slow")
	}
}

// Run writes until ctx ends and the queue is empty.
func (f *AuditFile) Run(ctx context.Context) {
	warn := rate.Sometimes{Interval: time.Minute}
	for ctx.Err() == nil || len(f.records) > 0 {
		select {
		case batch := <-f.records:
			for range len(f.records) {
				batch = append(batch, <-f.records...)
			}
			if err := f.append(batch); err != nil {
				warn.Do(func() { f.log.Warn("cannot write the audit log; its records are also in this log", "error", err) })
			}
		case <-ctx.Done():
		}
	}
}

func (f *AuditFile) append(batch []byte) error {
	if info, err := f.fs.Stat(f.path); err == nil && info.Size() >= auditLimit {
		if err := f.fs.Rename(f.path, f.path+".1"); err != nil {
			return err
		}
	}
	file, err := f.fs.OpenFile(f.path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	size, err := file.Size()
	if err == nil {
		err = file.WriteSynced(batch, size)
	}
	return errors.Join(err, file.Close())
}
