package chunk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/scrub"
	"github.com/distrifs/distrifs/proto"
)

// SetDirs changes the data directories of a running chunkserver. It adds those that are new, which
// must hold no replicas, and unlocks those that are left out, which must have been decommissioned and
// drained. A directory that it refuses stays as it was, and does not keep it from the others.
func (s *Server) SetDirs(dirs []string) error {
	done := make(chan error, 1)
	if !s.start(func() { done <- s.setDirs(dirs) }) {
		return proto.E(proto.Unavailable, "change the data directories", "", "the chunkserver is closed")
	}
	return <-done
}

// ReportReload tells the cluster's operators why new settings were not applied, until it is called
// with nil.
func (s *Server) ReportReload(refusal error) {
	var why string
	if refusal != nil {
		why = strings.ToValidUTF8(fmt.Sprintf("%.300s", refusal), "\uFFFD") // as protobuf requires
	}
	s.refusedReload.Store(&why)
}

func (s *Server) setDirs(dirs []string) error {
	s.changingDirs.Lock()
	defer s.changingDirs.Unlock()
	var errs []error
	wanted := map[string]bool{}
	for _, dir := range dirs {
		dir = filepath.Clean(dir)
		wanted[dir] = true
		if slices.ContainsFunc(s.store.Volumes(), func(vol *replica.Volume) bool { return vol.Path() == dir }) {
			continue
		}
		vol, err := s.store.AddDisk(dir)
		if errs = append(errs, err); err == nil {
			s.startVolume(vol)
			vol.Log().Info("added a data directory")
		}
	}
	for _, vol := range s.store.Volumes() {
		if wanted[vol.Path()] {
			continue
		}
		err := s.store.RemoveDisk(vol, func() {
			if stop := s.volumeTasks[vol]; stop != nil {
				stop()
			}
			delete(s.volumeTasks, vol)
		})
		if errs = append(errs, err); err == nil {
			vol.Log().Info("removed a data directory")
		}
	}
	return errors.Join(errs...)
}

func (s *Server) startVolumes() {
	s.changingDirs.Lock()
	defer s.changingDirs.Unlock()
	for _, vol := range s.store.Volumes() {
		s.startVolume(vol)
	}
}

// startVolume starts the background work of a volume, unless that runs. Needs changingDirs.
func (s *Server) startVolume(vol *replica.Volume) {
	if s.volumeTasks[vol] != nil {
		return
	}
	ctx, cancel := context.WithCancel(s.ctx)
	tasks := s.store.VolumeTasks(ctx, vol, s.config.IndexAfter)
	if period := cmp.Or(s.config.ScrubPeriod, scrub.DefaultPeriod); period >= 0 {
		tasks = append(tasks, func() { scrub.Run(ctx, s.store, vol, period) })
	}
	ended := make(chan struct{})
	started := s.start(func() {
		defer close(ended)
		var group sync.WaitGroup
		for _, task := range tasks {
			group.Go(task)
		}
		group.Wait()
	})
	s.volumeTasks[vol] = func() {
		if cancel(); started {
			<-ended
		}
	}
}
