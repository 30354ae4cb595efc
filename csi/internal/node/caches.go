package node

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/distrifs/distrifs/csi/internal/backend"
	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/proto"
)

// A volume with the mount option cache-size gets a disk cache in a directory of its own. That stays
// when the volume is unmounted, for its next pod on this node.

const sweepInterval = time.Hour

// cacheOption returns what to append to a list of mount options, given the volume's own.
func (s *Service) cacheOption(id string, flags []string) string {
	list := "," + strings.Join(flags, ",")
	if !strings.Contains(list, ",cache-size=") || strings.Contains(list, ",cache-dir=") {
		return ""
	}
	return ",cache-dir=" + escape(filepath.Join(s.cacheDir, url.PathEscape(id)))
}

// SweepCaches removes the caches of volumes that no longer exist, now and then, until ctx ends.
func (s *Service) SweepCaches(ctx context.Context, log *slog.Logger) {
	for {
		if err := s.sweepCaches(ctx); err != nil && ctx.Err() == nil {
			log.Warn("cannot remove the disk caches of deleted volumes", "error", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(sweepInterval):
		}
	}
}

func (s *Service) sweepCaches(ctx context.Context) error {
	entries, err := os.ReadDir(s.cacheDir)
	if len(entries) == 0 && (err == nil || errors.Is(err, fs.ErrNotExist)) {
		return nil
	}
	table, tableErr := mounts.Read()
	c, clientErr := s.cluster.Client(ctx)
	if err = errors.Join(err, tableErr, clientErr); err != nil {
		return err
	}
	for _, e := range entries {
		id, _ := url.PathUnescape(e.Name())
		if !e.IsDir() || !backend.IsPath(id) || slices.ContainsFunc(table, func(m mounts.Mount) bool { return isOf(m, id) }) {
			continue
		}
		if _, missing := backend.Directory(ctx, c, id); proto.KindOf(missing) == proto.NotFound {
			err = errors.Join(err, removeCache(filepath.Join(s.cacheDir, e.Name())))
		}
	}
	return err
}

// removeCache leaves what a mount has not made.
func removeCache(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if e.IsDir() && strings.HasPrefix(e.Name(), "distrifs-cache-") {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
		}
	}
	_ = os.Remove(dir) // fails unless it is empty
	return err
}
