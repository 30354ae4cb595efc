package store

import (
	"cmp"
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// A server with several disks starts without those that are not mounted, fail or hang. Each stays in
// Volumes as a retired volume, which reports the fault until AdmitDisk replaces it.

// diskPoll is the pause between checks on a disk that is awaited.
const diskPoll = time.Second

// isDiskFault is false for errors in the settings or of the process, which must stop a start.
func isDiskFault(err error) bool {
	return err != nil && !disk.IsExhausted(err) &&
		!slices.Contains([]proto.Kind{proto.InUse, proto.NewerFormat, proto.Invalid, proto.NotDir}, proto.KindOf(err))
}

// openAvailable starts over whenever a disk fails. To the others that is a start that was killed.
func openAvailable(o Options) (*Store, error) {
	missing := findMissing(o)
	for {
		s, err := open(o, missing)
		fault, ok := errors.AsType[datadir.DiskError](err)
		if !ok || !isDiskFault(err) || missing[fault.Path] != nil {
			return s, err
		}
		missing[fault.Path] = err
	}
}

// findMissing returns the directories that cannot be opened, and the empty ones that are not new.
func findMissing(o Options) map[string]error {
	missing, known := tryFormatted(o)
	for path, err := range missing {
		if errors.Is(err, datadir.ErrUnformatted) && !o.RequireFormatted && !known.Has(path) {
			if missing[path] = tryDir(o, path, datadir.Lock).err; !isDiskFault(missing[path]) {
				delete(missing, path)
			}
		}
	}
	return missing
}

// tryFormatted returns the directories that are empty or cannot be opened within a short time, and all
// that the others know of. The wait spares a disk that is only late the comparison of its replicas.
func tryFormatted(o Options) (missing map[string]error, known datadir.PathSet) {
	missing, results := map[string]error{}, make(chan attempt, len(o.Dirs))
	lastTry := time.Now().Add(datadir.HangLimit / 2)
	mayBeLate := func(err error) bool {
		return isDiskFault(err) && (o.RequireFormatted || !errors.Is(err, datadir.ErrUnformatted))
	}
	for _, path := range o.Dirs {
		path = filepath.Clean(path)
		missing[path] = datadir.ErrHangs
		go func() {
			r := tryDir(o, path, datadir.LockFormatted)
			for mayBeLate(r.err) && time.Now().Before(lastTry) {
				time.Sleep(diskPoll)
				r = tryDir(o, path, datadir.LockFormatted)
			}
			results <- r
		}()
	}
	var expired <-chan time.Time // runs once there is a directory to start with
	for range o.Dirs {
		select {
		case r := <-results:
			missing[r.path] = r.err
			if !isDiskFault(r.err) {
				delete(missing, r.path)
			}
			if r.joined && expired == nil {
				expired = time.After(datadir.HangLimit)
			}
			known = append(known, r.siblings...)
		case <-expired:
			return missing, known
		}
	}
	return missing, known
}

// attempt is the result of tryDir.
type attempt struct {
	path     string
	joined   bool
	siblings datadir.PathSet // only if joined
	err      error
}

func tryDir(o Options, path string, lock func(disk.FS, string, *slog.Logger, func() bool) (*datadir.Dir, error)) attempt {
	d, err := lock(o.FS, path, o.Logger, func() bool { return false })
	if err != nil {
		return attempt{path: path, err: err}
	}
	_, err = d.Load()
	r := attempt{path: path, joined: d.Superblock().Joined()}
	if r.joined {
		r.siblings = d.Siblings()
	}
	r.err = cmp.Or(err, d.Unlock())
	return r
}

// storeSiblings tells each directory of all others, including the missing ones.
func (s *Store) storeSiblings() {
	var paths []string
	for _, vol := range s.Volumes() {
		paths = append(paths, vol.Path())
	}
	all := datadir.PathSetOf(paths...)
	_ = datadir.InParallel(s.Volumes(), func(vol *replica.Volume) error { // Status reports a hang
		if vol.Responsive() != nil {
			return nil
		}
		return vol.Supervise(func() error { vol.StoreSiblings(all); return nil })
	})
}

// releaseWhenIdle keeps a hung directory locked until the calls that were left behind have ended.
func releaseWhenIdle(vol *replica.Volume) {
	for vol.IsBusy() {
		time.Sleep(diskPoll)
	}
	release(vol)
}
