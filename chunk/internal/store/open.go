package store

import (
	"cmp"
	"context"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/identity"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// Options configure a Store. chunk.Options documents the fields.
type Options struct {
	Dirs       []string
	FS         disk.FS
	Logger     *slog.Logger
	Boot       string
	OpenChunks int
	TableBytes int64
	Together   int
	Memory     int64

	RequireFormatted bool
	AllowMissing     bool // start without the disks that do not work; see missing.go
}

const (
	defaultOpenChunks = 4096
	defaultTableBytes = 256 << 20
	DefaultTogether   = 32

	memoryPerReplica  = 250       // bytes, with garbage and the lists of the scrub and of reports
	maxProcessReserve = 512 << 20 // bytes for buffers, checksums and connections
)

// Open locks the data directories and loads their replicas. It refuses directories that are in
// use, damaged, of a newer format or do not belong together, with a one-line error and without
// changing them. After an unclean stop it recovers the replicas that were being written.
func Open(o Options) (s *Store, err error) {
	if o.AllowMissing && len(o.Dirs) > 1 {
		s, err = openAvailable(o)
	} else {
		s, err = open(o, nil)
	}
	if err == nil {
		s.storeSiblings()
	}
	return s, err
}

// open leaves out the missing directories, which are given with their faults.
func open(o Options, missing map[string]error) (*Store, error) {
	s := &Store{log: o.Logger, identity: identity.New(o.Logger), fs: o.FS, boot: o.Boot, requireFormatted: o.RequireFormatted}
	s.changing, s.drainWake = make(chan struct{}, 1), make(chan struct{}, 1)
	s.replicas = replica.NewSet(s.identity, o.Logger, replica.Options{
		OpenChunks: cmp.Or(o.OpenChunks, defaultOpenChunks),
		TableBytes: cmp.Or(o.TableBytes, defaultTableBytes),
		Together:   cmp.Or(o.Together, DefaultTogether),
		Replicas:   int((o.Memory - min(o.Memory/2, maxProcessReserve)) / memoryPerReplica),
	})
	err := s.lockVolumes(o, missing)
	if err == nil {
		err = s.begin(o.Boot)
	}
	if err == nil && s.identity.Membership() != nil {
		err = datadir.StartEach(s.Volumes(), (*replica.Volume).Scan)
	}
	if err == nil {
		err = s.finishStart()
	}
	if err == nil {
		err = datadir.StartEach(s.Volumes(), func(vol *replica.Volume) error {
			vol.RecordBoot(o.Boot)
			s.recheckDamage(vol)
			s.loadMark(vol)
			s.Refresh(vol)
			return nil
		})
	}
	if err != nil {
		s.unlockVolumes()
		return nil, err
	}
	if mark := s.RestoreMark(); proto.Epoch(mark.Epoch).FencesWriters(time.Now()) {
		s.replicas.FenceInherited(mark)
	}
	for i, dir := range o.Dirs {
		dir = filepath.Clean(dir)
		if cause := missing[dir]; cause != nil {
			s.log.Error("starting without a data directory; it returns to service when its disk works", "dir", dir, "error", cause)
			s.replicas.Attach(s.replicas.NewVolume(datadir.Missing(dir, s.log, cause)), i)
		}
	}
	return s, nil
}

// lockVolumes locks all directories and reads their superblocks. It changes nothing until it knows
// that they belong to one chunkserver.
func (s *Store) lockVolumes(o Options, missing map[string]error) error {
	if len(o.Dirs) == 0 {
		return proto.E(proto.Invalid, "open data directories", "", "none given")
	}
	var dirs []*datadir.Dir
	var fault error
	for i, dir := range o.Dirs {
		dir = filepath.Clean(dir)
		if slices.ContainsFunc(o.Dirs[:i], func(other string) bool { return filepath.Clean(other) == dir }) {
			return proto.E(proto.Invalid, "open data directory", dir, "given twice")
		}
		if missing[dir] != nil {
			fault = missing[dir]
			continue
		}
		vol, err := s.replicas.LockVolume(o.FS, dir, o.RequireFormatted)
		if err != nil {
			return err
		}
		s.replicas.Attach(vol, len(dirs))
		dirs = append(dirs, vol.Dir)
		if _, err := vol.Load(); err != nil {
			return err
		}
	}
	if fault != nil && !slices.ContainsFunc(dirs, func(d *datadir.Dir) bool { return d.Superblock().Joined() }) {
		return fault // the server would take a new identity, which the missing disk could not join
	}
	return s.identity.Adopt(dirs)
}

// begin starts a new incarnation in every directory.
func (s *Store) begin(boot string) error {
	start, err := s.identity.Begin()
	if err != nil {
		return err
	}
	return datadir.StartEach(s.Volumes(), func(vol *replica.Volume) error {
		if err := vol.Prepare(boot, start.Previous()); err != nil {
			return err
		}
		if err := vol.CheckContinuity(s.identity.LoadPosition(vol.Dir)); err != nil {
			return err
		}
		if err := vol.LoadIndex(); err != nil {
			return vol.Refuse(err)
		}
		return start.Record(vol.Dir)
	})
}

// finishStart follows the scan, and decides which incarnation the server registers under.
func (s *Store) finishStart() error {
	err := datadir.StartEach(s.Volumes(), func(vol *replica.Volume) error {
		if err := s.catchUp(vol); err != nil && !disk.IsFull(err) {
			return vol.Refuse(err)
		}
		return nil
	})
	if err == nil {
		s.identity.FinishStart()
	}
	return err
}

// catchUp writes what a volume still has to record before it takes data.
func (s *Store) catchUp(vol *replica.Volume) error {
	if vol.Outdated() {
		if err := s.replicas.MarkAllUnclean(vol, replica.Copied); err != nil {
			return err
		}
		vol.ClearOutdated()
	}
	return vol.SavePending()
}

// recheckDamage reads the blocks on a volume's damage list, which marks the replicas that are
// still corrupt.
func (s *Store) recheckDamage(vol *replica.Volume) {
	for _, bad := range vol.ListedDamage() {
		if vol.Is(datadir.Failing) { // a failing disk is slow, and all its replicas are replaced
			continue
		}
		if state := s.replicas.State(bad.Chunk); state != nil {
			var block [chunkfile.BlockSize]byte
			var sum [1]uint32
			chunk, v := s.identity.ChunkUUID(bad.Chunk), proto.Version(state.Version)
			_, _ = s.Read(chunk, v, bad.Block*chunkfile.BlockSize, block[:], sum[:]) // a failure marks the replica
		}
	}
}

// VolumeTasks returns the background work of a volume. Every function runs until ctx ends, and needs
// a goroutine of its own so that a hung disk delays nothing else. indexAfter is the idle time after
// which a replica gets an index entry; 0 selects the default.
func (s *Store) VolumeTasks(ctx context.Context, vol *replica.Volume, indexAfter time.Duration) []func() {
	return []func(){
		func() { vol.RunProbes(ctx) },
		func() { vol.WatchReads(ctx) },
		func() { vol.RunUnlinks(ctx, s) },
		func() { vol.RunWriteOuts(ctx) },
		func() { vol.MaintainIndex(ctx, indexAfter) },
		func() { s.identity.PersistPosition(ctx, vol.Dir) },
		func() { vol.PersistDamage(ctx) },
	}
}

// Close makes everything durable, records a clean stop in the directories where that succeeded,
// and unlocks them. No other method may be running or follow.
func (s *Store) Close() error {
	s.FinishVerification()
	return s.stop((*replica.Volume).Shutdown)
}

// CloseBusy is Close while other methods are stuck. They may yet write, so it records no clean stop.
func (s *Store) CloseBusy() error { return s.stop((*replica.Volume).SyncAllDirty) }

func (s *Store) stop(finish func(*replica.Volume) error) error {
	return datadir.InParallel(s.Volumes(), func(vol *replica.Volume) error {
		if vol.IsRetired() {
			return nil
		}
		return vol.Supervise(func() error {
			defer release(vol)
			return finish(vol)
		})
	})
}

func (s *Store) unlockVolumes() {
	for _, vol := range s.Volumes() {
		if vol.IsBusy() {
			go releaseWhenIdle(vol)
		} else {
			release(vol)
		}
	}
}

func release(vol *replica.Volume) {
	if err := vol.Release(); err != nil {
		vol.Log().Warn("cannot unlock the data directory", "error", err)
	}
}
