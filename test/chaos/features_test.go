package chaos

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/tools/mirror"
	"github.com/distrifs/distrifs/internal/tools/treesync"
	"github.com/distrifs/distrifs/meta/backup"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	workDir   = "work" // the volume of all workers and programs
	mirrorDir = "mirror"
	cloneDir  = "clone"
)

// features keeps every feature busy on the volume in which the workers and programs write. None of it
// is a fault, so they must not notice.
type features struct {
	client, target *client.Client // the second is the mirror's, which locks its volume
	activities     []*activity

	busy    sync.RWMutex // shared by the steps, and exclusive for a fault that needs them to stand still
	stop    context.CancelFunc
	running sync.WaitGroup
	failed  atomic.Pointer[error]

	kept, cloned string // the last snapshot, and the last that was cloned
}

// activity is a step that one goroutine repeats, with the numbers 0, 1, and so on.
type activity struct {
	name  string
	pause time.Duration
	step  func(ctx context.Context, n int) error
	done  int
}

func (s *stage) startFeatures() {
	s.c.Tool("quota", "set", ":/", "--bytes", "1P", "--inodes", "1G", "--total", "1P").Must()
	s.c.Tool("quota", "set", ":/", "--user", "0", "--bytes", "1P").Must()
	s.c.Tool("trash", "set", ":/", "--keep", "1m", "--max", "16M").Must()
	f := &features{client: s.c.Client(), target: s.c.ClientWith(func(o *client.Options) { o.NamesBehind = true })}
	if _, err := f.client.MakeVolume(s.t.Context(), workDir); err != nil {
		s.t.Fatal(err)
	}
	// A snapshot turns the next write to each chunk into a copy. The pauses leave room for writes in place.
	f.activities = []*activity{
		{name: "series of snapshots", pause: 3 * time.Second, step: f.snapshots},
		{name: "mirror rounds", pause: 10 * time.Second, step: f.mirror},
		{name: "changes of policy", pause: 8 * time.Second, step: f.changePolicy},
		{name: "switches of rebalancing", pause: 5 * time.Second, step: f.rebalance},
		{name: "backups", pause: 5 * time.Second, step: f.backUp},
	}
	ctx, stop := context.WithCancel(s.t.Context())
	f.stop, s.features = stop, f
	for _, a := range f.activities {
		f.running.Go(func() { f.repeat(s.t.Context(), ctx.Done(), a) })
	}
}

func (f *features) repeat(ctx context.Context, stopped <-chan struct{}, a *activity) {
	for {
		f.busy.RLock()
		err := a.step(ctx, a.done)
		f.busy.RUnlock()
		if err != nil {
			f.failed.CompareAndSwap(nil, new(fmt.Errorf("after %d %s: %w", a.done, a.name, err)))
			return
		}
		a.done++
		select {
		case <-stopped:
			return
		case <-time.After(a.pause):
		}
	}
}

// persist repeats a command while a fault makes the cluster unavailable, as an operator would.
func persist(command func() error) error {
	for began := time.Now(); ; time.Sleep(time.Second) {
		err := command()
		if kind := proto.KindOf(err); kind != proto.Busy && kind != proto.Timeout && kind != proto.Unavailable || time.Since(began) > healLimit {
			return err
		}
	}
}

// snapshots takes up to three back to back, deletes each after the next, and sometimes clones the last.
func (f *features) snapshots(ctx context.Context, n int) error {
	for i := range 1 + n%3 {
		name := fmt.Sprintf("busy-%d-%d", n, i)
		if _, err := f.client.CreateSnapshot(ctx, workDir, name, nil); err != nil {
			return err
		}
		if f.kept != "" {
			if err := f.client.DeleteSnapshot(ctx, workDir, f.kept); err != nil {
				return err
			}
		}
		f.kept = name
	}
	if n%4 != 0 {
		return nil
	}
	if f.cloned != "" {
		if err := errors.Join(f.client.RemoveTree(ctx, cloneDir, nil), f.client.DeleteSnapshot(ctx, workDir, f.cloned)); err != nil {
			return err
		}
	}
	f.cloned, f.kept = f.kept, ""
	return f.clone(ctx, f.cloned)
}

func (f *features) clone(ctx context.Context, snapshot string) error {
	c, from := f.client, filepath.Join(workDir, ".snapshots", snapshot)
	list, err := c.Snapshots(ctx, workDir, false)
	if err != nil {
		return err
	}
	entry := list.Snapshots[slices.IndexFunc(list.Snapshots, func(s *pb.SnapshotEntry) bool { return s.Name == snapshot })]
	dir, err := c.Mkdir(ctx, client.Cred{}, c.Root(), cloneDir, 0o755)
	if err == nil {
		err = (&treesync.Clone{Client: c, Path: workDir, Snapshot: entry}).Fill(ctx, c.Root(), dir.Inode)
	}
	if err != nil {
		return fmt.Errorf("clone %s: %w", from, err)
	}
	return nil
}

func (f *features) mirror(ctx context.Context, _ int) error {
	source := mirror.End{Client: f.client, Path: "/" + workDir, Name: ":/" + workDir}
	target := mirror.End{Client: f.target, Path: "/" + mirrorDir, Name: ":/" + mirrorDir}
	return persist(func() error {
		return mirror.Run(ctx, func(_ context.Context, use func(source, target mirror.End) error) error {
			return use(source, target)
		}, mirror.Options{Keep: 1})
	})
}

// changePolicy converts the programs' files. Every policy survives the loss of a rack.
func (f *features) changePolicy(ctx context.Context, n int) error {
	policies := []*proto.Policy{
		{Data: 2, Parity: 2, Spread: proto.SpreadRack}, {Label: "ssd", ColdLabel: "hdd", After: 4 * time.Second, Spread: proto.SpreadRack},
		{Replicas: 4, Spread: proto.SpreadRack}, {Data: 4, Parity: 2, Spread: proto.SpreadRack}, nil,
	}
	_, err := f.client.SetPolicy(ctx, programsDir, policies[n%len(policies)], true)
	if kind := proto.KindOf(err); n > 0 && (kind == proto.Invalid || kind == proto.Busy) {
		return nil // a fault has left too few chunkservers, or another tree is being converted
	}
	return err
}

func (f *features) rebalance(ctx context.Context, n int) error {
	return persist(func() error {
		_, err := f.client.Operate(ctx, &pb.OperateRequest{Move: pb.Move_MOVE_REBALANCE, On: n%2 == 0})
		return err
	})
}

// backUp takes a backup of the masters, from which a master's directory must be restorable.
func (f *features) backUp(ctx context.Context, _ int) error {
	store := disk.NewMem()
	if err := persist(func() error {
		_, err := backup.Save(store, "/backup", func(w io.Writer) error { return f.client.Backup(ctx, w) })
		return err
	}); err != nil {
		return err
	}
	_, err := backup.Restore(backup.RestoreOptions{FS: store, Source: "/backup", Dir: "/master", Now: time.Now()})
	return err
}

func (s *stage) watchFeatures() {
	s.t.Helper()
	if err := s.features.failed.Load(); err != nil {
		s.t.Fatal(*err)
	}
}

// pauseFeatures returns when they stand still, and the trash is empty.
func (s *stage) pauseFeatures() (resume func()) {
	s.features.busy.Lock()
	if err := s.features.rebalance(s.t.Context(), 1); err != nil {
		s.t.Fatal(err)
	}
	s.c.Tool("trash", "purge", ":/").Must()
	return s.features.busy.Unlock
}

func (s *stage) stopFeatures() {
	s.t.Helper()
	f := s.features
	f.stop()
	f.running.Wait()
	s.watchFeatures()
	var counts []string
	for _, a := range f.activities {
		counts = append(counts, fmt.Sprint(a.done, " ", a.name))
	}
	s.say("beside the faults: %s", strings.Join(counts, ", "))
}

// checkCopies runs when nothing writes any more. A last round must make the mirror equal to its
// source, and a clone must equal its snapshot.
func (s *stage) checkCopies(mount string) {
	s.t.Helper()
	f, ctx := s.features, s.t.Context()
	if err := errors.Join(f.rebalance(ctx, 1), f.mirror(ctx, 0)); err != nil {
		s.t.Fatal(err)
	}
	s.c.Shell(mount, fmt.Sprintf("diff -rq %s %s; diff -rq %s/.snapshots/%s %s", workDir, mirrorDir, workDir, f.cloned, cloneDir))
}
