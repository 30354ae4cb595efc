package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

func init() {
	Register("load-write", func(args []string) error { return writeRounds(args[0], args[1]) })
	Register("load-verify", func(args []string) error {
		var from, to int
		_, err := fmt.Sscan(args[1], &from, &to)
		return errors.Join(err, verifyRounds(args[0], from, to))
	})
}

// content differs for every directory and round, and sometimes spans two chunks.
func content(dir string, round int) []byte {
	var seed [32]byte
	copy(seed[:], fmt.Sprint(filepath.Base(dir), "/", round))
	data := make([]byte, 1000+round*7919%30000)
	if round%32 == 5 {
		data = make([]byte, 1<<20+round)
	}
	rand.NewChaCha8(seed).Read(data)
	return data
}

// writeRounds creates, renames and appends until the stop file exists. It prints a line for each
// round that is synced. No call may fail.
func writeRounds(dir, stop string) error {
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	journal, err := os.OpenFile(filepath.Join(dir, "journal"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	for round := 0; ; round++ {
		if _, err := os.Stat(stop); err == nil {
			return journal.Close()
		}
		f, err := os.Create(filepath.Join(dir, "temporary"))
		if err != nil {
			return err
		}
		data := content(dir, round)
		_, writeErr := f.Write(data)
		_, appendErr := journal.Write(data[:1000])
		renameErr := os.Rename(f.Name(), filepath.Join(dir, strconv.Itoa(round)))
		if err := errors.Join(writeErr, appendErr, renameErr, f.Sync(), f.Close(), journal.Sync()); err != nil {
			return err
		}
		fmt.Println(round)
		time.Sleep(50 * time.Millisecond) // bounds the space used
	}
}

func verifyRounds(dir string, from, to int) error {
	journal, err := os.ReadFile(filepath.Join(dir, "journal"))
	if err != nil {
		return err
	}
	journal = journal[min(from*1000, len(journal)):]
	for round := from; round < to; round++ {
		want := content(dir, round)
		if got, err := os.ReadFile(filepath.Join(dir, strconv.Itoa(round))); err != nil || !bytes.Equal(got, want) {
			return fmt.Errorf("%s: file %d differs (%v)", dir, round, err)
		}
		var found bool
		if journal, found = bytes.CutPrefix(journal, want[:1000]); !found {
			return fmt.Errorf("%s: journal record %d differs", dir, round)
		}
	}
	return nil
}

// Load is a set of writers, at most one on each mount, whose files can be verified at any time.
type Load struct {
	c       *Cluster
	writers map[string]*Job   // by directory, including those that have stopped
	active  map[*Mount]string // directory
}

// Load starts a writer on each of the mounts. A cluster has at most one Load.
func (c *Cluster) Load(mounts ...*Mount) *Load {
	l := &Load{c: c, writers: map[string]*Job{}, active: map[*Mount]string{}}
	for _, m := range mounts {
		l.Start(m)
	}
	return l
}

// rounds counts those that are synced. An error may follow their numbers.
func rounds(writer *Job) (n int) {
	for line := range strings.Lines(writer.Output()) {
		if line != strconv.Itoa(n)+"\n" {
			break
		}
		n++
	}
	return n
}

func (l *Load) stopFile(m *Mount) string { return filepath.Join(l.c.Dir, l.active[m]+".stop") }

// Start starts a writer in a new directory.
func (l *Load) Start(m *Mount) {
	dir := fmt.Sprint("load-", len(l.writers))
	l.active[m] = dir
	l.writers[dir] = l.c.Job("load-write", filepath.Join(m.Path, dir), l.stopFile(m))
}

// Stop ends the writer on a mount, which must not have seen an error.
func (l *Load) Stop(m *Mount) {
	l.c.t.Helper()
	if err := os.WriteFile(l.stopFile(m), nil, 0o644); err != nil {
		l.c.t.Fatal(err)
	}
	l.writers[l.active[m]].Must()
	delete(l.active, m)
}

// Crash kills a mount and its writer. What the writer had synced is still verified.
func (l *Load) Crash(m *Mount) {
	l.c.t.Helper()
	writer := l.writers[l.active[m]]
	if writer.Done() {
		l.c.t.Fatalf("%s ended: %s", l.active[m], writer.Output())
	}
	writer.Signal(syscall.SIGKILL) // first, so that it prints no error
	m.Kill()
	writer.Kill()
	delete(l.active, m)
}

// CrashWorker kills the worker of a mount, and stops its writer, which may have got EIO. What the
// writer had synced is still verified.
func (l *Load) CrashWorker(m *Mount) {
	l.c.t.Helper()
	m.Crash()
	if err := os.WriteFile(l.stopFile(m), nil, 0o644); err != nil {
		l.c.t.Fatal(err)
	}
	if out, err := l.writers[l.active[m]].Wait(JobLimit); err != nil && !strings.Contains(out, syscall.EIO.Error()) {
		l.c.t.Fatalf("%s: %v: %s", l.active[m], err, lastLines(out, 5))
	}
	delete(l.active, m)
}

// Refused waits until the writer on a mount that has lost its access fails, and kills the mount.
// What the writer had synced is still verified.
func (l *Load) Refused(m *Mount) {
	l.c.t.Helper()
	writer := l.writers[l.active[m]]
	Until(l.c.t, StartLimit, l.active[m]+" is refused", func() error {
		if !writer.Done() {
			return fmt.Errorf("at round %d", rounds(writer))
		}
		return nil
	})
	m.Kill()
	delete(l.active, m)
}

// Progress waits until every writer has done some more rounds.
func (l *Load) Progress() {
	l.c.t.Helper()
	goals := map[string]int{}
	for _, dir := range l.active {
		goals[dir] = rounds(l.writers[dir]) + 5
	}
	for dir, goal := range goals {
		Until(l.c.t, StartLimit, dir+" progresses", func() error {
			if l.writers[dir].Done() {
				l.c.t.Fatalf("%s ended: %s", dir, lastLines(l.writers[dir].Output(), 5))
			}
			if n := rounds(l.writers[dir]); n < goal {
				return fmt.Errorf("at round %d", n)
			}
			return nil
		})
	}
}

// Verify waits for Progress, then checks each writer's latest data on every running mount.
func (l *Load) Verify() {
	l.c.t.Helper()
	l.Progress()
	for _, dir := range l.active {
		l.verifyFrom(dir, max(0, rounds(l.writers[dir])-20))
	}
}

// Finish stops the writers and checks all that was ever written, on every running mount.
func (l *Load) Finish() {
	l.c.t.Helper()
	for m := range l.active {
		l.Stop(m)
	}
	for dir := range l.writers {
		l.verifyFrom(dir, 0)
	}
}

func (l *Load) verifyFrom(dir string, from int) {
	l.c.t.Helper()
	span := fmt.Sprint(from, rounds(l.writers[dir]))
	for _, m := range l.c.Mounts {
		if m.Running() {
			l.c.Job("load-verify", filepath.Join(m.Path, dir), span).Must()
		}
	}
}
