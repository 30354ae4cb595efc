package security

import (
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/time/rate"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/logqueue"
)

const (
	// AuditName is the audit log in a master's directory. Its predecessor has the suffix ".1".
	AuditName  = "audit.log"
	auditLimit = 16 << 20
	auditBatch = 1 << 20 // bytes that share a sync
)

// NewAuditLog returns the logger of the audit log in dir, which it creates with the first record. It
// writes in the background, so that a hanging disk stalls no request. Call stop after the last record.
func NewAuditLog(fsys disk.FS, dir string, log *slog.Logger) (audit *slog.Logger, stop func()) {
	format := func(w io.Writer) *slog.Logger { return slog.New(slog.NewJSONHandler(w, nil)) }
	file := &auditFile{fs: fsys, path: filepath.Join(dir, AuditName), log: log, warn: rate.Sometimes{Interval: time.Minute}}
	queue := logqueue.New(file, auditBatch, format)
	return format(queue), queue.Close
}

// auditFile opens the file for each write, so the file may be moved away at any time.
type auditFile struct {
	fs   disk.FS
	path string
	log  *slog.Logger
	warn rate.Sometimes
}

func (f *auditFile) Write(batch []byte) (int, error) {
	if err := f.append(batch); err != nil {
		f.warn.Do(func() { f.log.Warn("cannot write the audit log; its records are also in this log", "error", err) })
		return 0, err
	}
	return len(batch), nil
}

func (f *auditFile) append(batch []byte) error {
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
