package chaos

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/tools/treesync"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/cluster"
)

// The relay is a chain of dependent writes. Step n stores n in file n % relayFiles, through the next
// mount, and nothing is synced. At any instant the files therefore hold consecutive numbers.
const (
	relayDir      = "relay"
	relayFiles    = 5
	relayPause    = 5 * time.Millisecond
	snapshotPause = time.Second
	keptSnapshots = 3

	undoDir      = "undo" // a volume that is restored again and again
	restoreEvery = 3      // snapshots of the relay
)

func init() { cluster.Register("relay", relayJob) }

// relayJob runs until "stop" appears in its first argument, a local directory. The file "relay"
// there has the last step that returned. The other arguments are the relay's directory in each mount.
func relayJob(args []string) error {
	progress, err := os.Create(filepath.Join(args[0], relayDir))
	if err != nil {
		return err
	}
	open := map[string]*os.File{}
	for step := uint64(1); ; step++ {
		if _, err := os.Lstat(filepath.Join(args[0], "stop")); err == nil {
			break
		}
		name := filepath.Join(args[1+step%uint64(len(args)-1)], fmt.Sprint(step%relayFiles))
		if open[name] == nil {
			if open[name], err = os.OpenFile(name, os.O_WRONLY|os.O_CREATE, 0o666); err != nil {
				return err
			}
		}
		if _, err := open[name].WriteAt(binary.LittleEndian.AppendUint64(nil, step), 0); err != nil {
			return err
		}
		if err := progress.Truncate(int64(step)); err != nil { // a size cannot be read torn
			return err
		}
		time.Sleep(relayPause)
	}
	for _, f := range open {
		err = errors.Join(err, f.Close())
	}
	return err
}

// snapshots takes snapshots of the relay beside all faults, and deletes the older ones.
type snapshots struct {
	relay  *cluster.Job
	client *client.Client
	dir    string // the stage's
	stop   context.CancelFunc
	ended  chan struct{}

	// The goroutine owns these until it has ended.
	err   error
	taken int
	kept  []shot
}

type shot struct {
	name  string
	steps []uint64 // in its files, ascending
}

func (s *stage) startSnapshots() {
	s.c.Tool("mkdir", ":/"+relayDir, ":/"+undoDir).Must()
	s.c.Tool("snapshot", "create", ":/"+relayDir, "empty").Must()
	args := []string{s.dir}
	for _, m := range s.c.Mounts {
		args = append(args, filepath.Join(m.Path, relayDir))
	}
	ctx, stop := context.WithCancel(s.t.Context())
	s.shots = &snapshots{relay: s.c.Job("relay", args...), client: s.c.Client(), dir: s.dir, stop: stop, ended: make(chan struct{})}
	go func() {
		defer close(s.shots.ended)
		for n := 0; ctx.Err() == nil && s.shots.err == nil; n++ {
			time.Sleep(snapshotPause)
			s.features.busy.RLock()
			if s.shots.err = s.shots.take(s.t.Context(), strconv.Itoa(n)); s.shots.err == nil && n%restoreEvery == 0 {
				s.shots.err = s.shots.undo(s.t.Context(), strconv.Itoa(n))
			}
			s.features.busy.RUnlock()
		}
	}()
}

func (s *snapshots) returned() uint64 {
	info, err := os.Stat(filepath.Join(s.dir, relayDir))
	if err != nil {
		return 0
	}
	return uint64(info.Size())
}

func (s *snapshots) take(ctx context.Context, name string) error {
	first := s.returned()
	if _, err := s.client.CreateSnapshot(ctx, relayDir, name, nil); err != nil {
		return fmt.Errorf("snapshot %s: %w", name, err)
	}
	last := s.returned() + 1
	steps, err := readRelay(s.client.OS(ctx).ReadFile, name)
	if err != nil || first < relayFiles {
		return err
	}
	if newest := steps[relayFiles-1]; !cluster.WithoutLeases() && (newest-steps[0] != relayFiles-1 || newest < first || newest > last) {
		return fmt.Errorf("snapshot %s was taken between steps %d and %d, but has %v", name, first, last, steps)
	}
	s.taken++
	if s.kept = append(s.kept, shot{name, steps}); len(s.kept) <= keptSnapshots {
		return nil
	}
	doomed := s.kept[1] // the first goes through every fault
	s.kept = slices.Delete(s.kept, 1, 2)
	return errors.Join(doomed.verify(s.client.OS(ctx).ReadFile), s.client.DeleteSnapshot(ctx, relayDir, doomed.name))
}

// undo takes a snapshot, overwrites and renames its file, and restores it.
func (s *snapshots) undo(ctx context.Context, name string) error {
	files, file := s.client.OS(ctx), undoDir+"/file"
	if err := files.WriteFile(file, []byte(name), 0o666); err != nil {
		return err
	}
	if _, err := s.client.CreateSnapshot(ctx, undoDir, name, nil); err != nil {
		return err
	}
	if err := errors.Join(files.WriteFile(file, []byte("later"), 0o666), files.Rename(file, file+".moved")); err != nil {
		return err
	}
	safety, err := treesync.Restore(ctx, s.client, undoDir, name, nil)
	if err != nil {
		return fmt.Errorf("restore snapshot %s: %w", name, err)
	}
	entries, listErr := files.ReadDir(undoDir)
	if data, err := files.ReadFile(file); err != nil || listErr != nil || string(data) != name || len(entries) != 1 {
		return fmt.Errorf("snapshot %s was restored as %v with %q: %v, %v", name, entries, data, listErr, err)
	}
	return errors.Join(s.client.DeleteSnapshot(ctx, undoDir, safety), s.client.DeleteSnapshot(ctx, undoDir, name))
}

func readRelay(readFile func(string) ([]byte, error), snapshot string) (steps []uint64, err error) {
	for i := range relayFiles {
		data, err := readFile(filepath.Join(relayDir, ".snapshots", snapshot, strconv.Itoa(i)))
		if err != nil && !errors.Is(err, os.ErrNotExist) && proto.KindOf(err) != proto.NotFound {
			return nil, err
		}
		steps = append(steps, binary.LittleEndian.Uint64(append(data, make([]byte, 8)...)))
	}
	slices.Sort(steps)
	return steps, nil
}

func (s shot) verify(readFile func(string) ([]byte, error)) error {
	steps, err := readRelay(readFile, s.name)
	if err == nil && !slices.Equal(steps, s.steps) {
		err = fmt.Errorf("snapshot %s has changed from %v to %v", s.name, s.steps, steps)
	}
	return err
}

func (s *stage) watchSnapshots() {
	s.t.Helper()
	if s.shots == nil || s.shots.relay == nil {
		return
	}
	select {
	case <-s.shots.ended:
		s.t.Fatal(s.shots.err)
	default:
	}
	if s.shots.relay.Done() {
		s.t.Fatalf("the relay: %s", s.shots.relay.Output())
	}
}

// stopSnapshots returns the relay's job, which ends with the workers.
func (s *stage) stopSnapshots() (relay *cluster.Job) {
	s.t.Helper()
	s.shots.stop()
	if <-s.shots.ended; s.shots.err != nil || s.shots.taken == 0 {
		s.t.Fatalf("after %d snapshots: %v", s.shots.taken, s.shots.err)
	}
	relay, s.shots.relay = s.shots.relay, nil
	return relay
}

func (s *stage) checkSnapshots(m *cluster.Mount) {
	s.t.Helper()
	for _, kept := range s.shots.kept {
		if err := kept.verify(func(name string) ([]byte, error) { return os.ReadFile(filepath.Join(m.Path, name)) }); err != nil {
			s.t.Fatal(err)
		}
	}
	s.say("%d snapshots were consistent, and none has changed", s.shots.taken)
}

// snapshotInFailover kills the leader at some point of a snapshot of all the workers' files.
func snapshotInFailover(s *stage, f fault) {
	s.say("take a snapshot of everything")
	job := s.c.Tool("snapshot", "create", ":/", "all")
	s.hold(time.Duration(f.seed%200) * time.Millisecond)
	killMaster(s, f)
	s.until("the snapshot is taken", func() error {
		if !job.Done() {
			return errors.New("the command is still running")
		}
		return nil
	})
	if out, err := job.Wait(cluster.JobLimit); err != nil { // it may have found no master at its start
		s.say("again, after: %s", out)
		s.c.Tool("snapshot", "create", ":/", "all").Must()
	}
	sums := func(m *cluster.Mount) string {
		return s.c.Shell(m.Path+"/.snapshots/all/"+workDir, "find worker-* -type f -print0 | sort -z | xargs -0r cksum")
	}
	before := sums(s.c.Mounts[0])
	s.hold(time.Second)
	if after := sums(s.c.Mounts[1]); after != before {
		s.t.Fatalf("the snapshot has changed from\n%s\nto\n%s", before, after)
	}
	s.c.Tool("snapshot", "delete", ":/", "all").Must()
}
