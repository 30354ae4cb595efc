package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// A scheduled backup is named "distrifs-CLUSTER-" and this layout, in UTC.
	nameLayout = "20060102T150405Z.backup"
	// Once the clock has gone back, a series number precedes the time, so that the names still sort
	// in the order in which the backups were taken.
	seriesLayout = "s%06d-"
	// retryAfter bounds the wait after a failed attempt.
	retryAfter = time.Minute
)

// Pruning reads a kept backup again once an hour has passed for each so many bytes of it. Otherwise
// each round would read them all, which takes hours for a billion files. It is a variable for tests.
var rereadBytes int64 = 256 << 20

// trust says until when each backup counts as sound without being read, if it keeps its size.
type trust map[string]verification

type verification struct {
	until time.Time
	size  int64
}

func (t trust) add(path string, info Info, now time.Time) {
	t[path] = verification{now.Add(time.Duration(info.Size/rereadBytes) * time.Hour), info.Size}
}

// ScheduleConfig holds the settings of a Schedule.
type ScheduleConfig struct {
	FS      disk.FS
	Dir     string // empty: take no backups
	Every   time.Duration
	Keep    int
	Cluster proto.ClusterID
	Log     *slog.Logger
	Now     func() time.Time
	Write   func(context.Context, io.Writer) error // produces a backup
}

// Schedule takes backups at intervals and keeps the newest ones.
type Schedule struct {
	cfg     ScheduleConfig
	prefix  string
	started time.Time

	mu    sync.Mutex
	file  string // the newest backup
	taken time.Time
	fault error // of the last attempt
}

// NewSchedule returns a Schedule that does nothing until Run is called.
func NewSchedule(cfg ScheduleConfig) *Schedule {
	return &Schedule{cfg: cfg, prefix: fmt.Sprintf("distrifs-%v-", cfg.Cluster), started: cfg.Now()}
}

// Run takes backups until ctx ends. It continues the schedule that it finds in the directory, so
// that frequent restarts do not push out the older backups.
func (s *Schedule) Run(ctx context.Context) {
	if s.cfg.Dir == "" {
		return
	}
	var wait time.Duration
	keep := s.cfg.Keep
	trusted := trust{}
	backups, _, _ := s.list() // the first attempt reports a bad directory
	for _, path := range backups {
		if info, ok := s.verified(ctx, path); ok {
			s.record(path, info.Taken, nil)
			if age := s.cfg.Now().Sub(info.Taken); age.Abs() < s.cfg.Every {
				wait = s.cfg.Every - max(age, 0)
			} else {
				keep = 2*keep + 1 // only the clock says that a backup is due, so it pushes out no other yet
			}
			break
		}
	}
	for {
		if syncx.Sleep(ctx, wait) != nil {
			return
		}
		wait = s.cfg.Every
		if saved, err := s.take(ctx, trusted, keep); err != nil && ctx.Err() == nil {
			s.cfg.Log.ErrorContext(event.Recurs("master {self} could not write to {dir}"),
				"scheduled backup failed", "dir", s.cfg.Dir, "error", err)
			s.record("", time.Time{}, err)
			if !saved {
				wait = min(wait, retryAfter)
				continue
			}
		}
		keep = s.cfg.Keep
	}
}

// take saves a backup and then prunes.
func (s *Schedule) take(ctx context.Context, trusted trust, keep int) (saved bool, err error) {
	// Missing parents are not created: they are more likely a disk that is not mounted.
	if err = s.cfg.FS.Mkdir(s.cfg.Dir, disk.PrivateDir); err == nil {
		err = s.cfg.FS.SyncDir(filepath.Dir(s.cfg.Dir))
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return false, err
	}
	older, drafts, err := s.list()
	if err != nil {
		return false, err
	}
	for _, path := range drafts {
		_ = s.cfg.FS.Remove(path) // the next attempt tries again
	}
	path := filepath.Join(s.cfg.Dir, s.nextName(older))
	info, err := Save(s.cfg.FS, path, func(w io.Writer) error { return s.cfg.Write(ctx, w) })
	if err != nil {
		return false, err
	}
	s.record(path, info.Taken, nil)
	event.BackupTaken(s.cfg.Log, path, "bytes", info.Size, "record", info.Index)
	trusted.add(path, info, s.cfg.Now())
	return true, s.prune(ctx, trusted, keep, slices.DeleteFunc(older, func(other string) bool { return other == path }))
}

// nextName returns a name that sorts before none of the older backups.
func (s *Schedule) nextName(older []string) string {
	series, stamp := 0, s.cfg.Now().UTC().Format(nameLayout)
	if len(older) > 0 {
		var newest string
		series, newest = cutSeries(strings.TrimPrefix(filepath.Base(older[0]), s.prefix))
		if stamp < newest {
			series++
		}
	}
	if series == 0 {
		return s.prefix + stamp
	}
	return s.prefix + fmt.Sprintf(seriesLayout, series) + stamp
}

func cutSeries(name string) (series int, rest string) {
	if _, err := fmt.Sscanf(name, seriesLayout, &series); err != nil {
		return 0, name
	}
	return series, strings.TrimPrefix(name, fmt.Sprintf(seriesLayout, series))
}

// prune deletes the older backups beyond the limit. A damaged one neither counts nor is deleted.
func (s *Schedule) prune(ctx context.Context, trusted trust, keep int, older []string) error {
	maps.DeleteFunc(trusted, func(path string, v verification) bool {
		file, err := s.cfg.FS.Stat(path)
		return err != nil || file.Size() != v.size || !s.cfg.Now().Before(v.until)
	})
	if len(older) < keep {
		return nil
	}
	kept := 1
	for _, path := range older {
		if _, known := trusted[path]; !known {
			info, ok := s.verified(ctx, path)
			if !ok {
				continue
			}
			trusted.add(path, info, s.cfg.Now())
		}
		if kept++; kept > keep {
			if err := s.cfg.FS.Remove(path); err != nil {
				return fmt.Errorf("prune old backups: %w", err)
			}
		}
	}
	return nil
}

// list returns the files that have this schedule's names: backups, newest first, and unfinished ones.
func (s *Schedule) list() (backups, drafts []string, err error) {
	entries, err := s.cfg.FS.ReadDir(s.cfg.Dir)
	for _, e := range slices.Backward(entries) {
		rest, ours := strings.CutPrefix(e.Name(), s.prefix)
		stamp, _, isDraft := strings.Cut(rest, partial)
		_, stamp = cutSeries(stamp)
		if _, err := time.Parse(nameLayout, stamp); err != nil || !ours || !e.Type().IsRegular() {
			continue
		}
		if path := filepath.Join(s.cfg.Dir, e.Name()); isDraft {
			drafts = append(drafts, path)
		} else {
			backups = append(backups, path)
		}
	}
	return backups, drafts, err
}

func (s *Schedule) verified(ctx context.Context, path string) (Info, bool) {
	if ctx.Err() != nil {
		return Info{}, false
	}
	info, err := inspect(s.cfg.FS, path, verify)
	if err != nil {
		s.cfg.Log.Warn("ignoring a backup that cannot be verified", "file", path, "error", err)
	}
	return info, err == nil && info.Cluster == s.cfg.Cluster
}

func (s *Schedule) record(file string, taken time.Time, fault error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fault = fault; file != "" {
		s.file, s.taken = file, taken
	}
}

// Status describes the newest backup and the last attempt.
func (s *Schedule) Status() *pb.BackupStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	status := &pb.BackupStatus{Dir: printable.Valid(s.cfg.Dir), File: printable.Valid(s.file)}
	now, since := s.cfg.Now(), s.started
	if s.file != "" {
		since = s.taken
		status.AgeSeconds = uint64(max(now.Sub(s.taken), 0) / time.Second)
	}
	if s.cfg.Dir != "" {
		// An attempt that hangs never fails. A master that was off gets time for its first one.
		status.Overdue = now.Sub(since) > 2*s.cfg.Every+retryAfter && now.Sub(s.started) > retryAfter
		status.IntervalSeconds = uint64((s.cfg.Every + time.Second - 1) / time.Second)
	}
	if s.fault != nil {
		status.Fault = printable.Valid(s.fault.Error())
	}
	return status
}
