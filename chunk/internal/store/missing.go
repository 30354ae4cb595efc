package store

import (
	"cmp"
	"errors"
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

// findMissing returns the directories that cannot be opened within a short time. The wait spares a
// disk that is only late the comparison of all its replicas.
func findMissing(o Options) map[string]error {
	type result struct {
		path   string
		joined bool
		err    error
	}
	missing, results := map[string]error{}, make(chan result, len(o.Dirs))
	lastTry := time.Now().Add(datadir.HangLimit / 2)
	for _, path := range o.Dirs {
		path = filepath.Clean(path)
		missing[path] = datadir.ErrHangs
		go func() {
			joined, err := tryDir(o, path)
			for isDiskFault(err) && time.Now().Before(lastTry) {
				time.Sleep(diskPoll)
				joined, err = tryDir(o, path)
			}
			results <- result{path, joined, err}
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
		case <-expired:
			return missing
		}
	}
	return missing
}

func tryDir(o Options, path string) (joined bool, err error) {
	lock := datadir.Lock
	if o.RequireFormatted {
		lock = datadir.LockFormatted
	}
	d, err := lock(o.FS, path, o.Logger, func() bool { return false })
	if err != nil {
		return false, err
	}
	_, err = d.Load()
	return d.Superblock().Joined(), cmp.Or(err, d.Unlock())
}

// releaseWhenIdle keeps a hung directory locked until the calls that were left behind have ended.
func releaseWhenIdle(vol *replica.Volume) {
	for vol.IsBusy() {
		time.Sleep(diskPoll)
	}
	release(vol)
}
