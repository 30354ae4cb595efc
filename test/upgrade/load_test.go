//go:build release

package upgrade

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
)

func init() {
	cluster.Register("write", func(args []string) error { return writeRounds(args[0], args[1]) })
	cluster.Register("verify", func(args []string) error {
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

// load runs a writer on each mount.
type load struct {
	t       *testing.T
	c       *cluster.Cluster
	writers map[string]*cluster.Job   // by directory, including those that have stopped
	active  map[*cluster.Mount]string // directory
}

func rounds(writer *cluster.Job) int { return strings.Count(writer.Output(), "\n") }

func (l *load) stopFile(m *cluster.Mount) string { return filepath.Join(l.c.Dir, l.active[m]+".stop") }

func (l *load) start(m *cluster.Mount) {
	dir := fmt.Sprint("load-", len(l.writers))
	l.active[m] = dir
	l.writers[dir] = l.c.Job("write", filepath.Join(m.Path, dir), l.stopFile(m))
}

func (l *load) stop(m *cluster.Mount) {
	check(l.t, os.WriteFile(l.stopFile(m), nil, 0o644))
	l.writers[l.active[m]].Must()
	delete(l.active, m)
}

// verify waits until every writer has progressed, then checks its latest data on every mount.
func (l *load) verify() {
	for _, dir := range l.active {
		writer := l.writers[dir]
		goal := rounds(writer) + 5
		cluster.Until(l.t, cluster.StartLimit, dir+" progresses", func() error {
			if writer.Done() {
				l.t.Fatalf("%s ended: %s", dir, writer.Output())
			}
			if n := rounds(writer); n < goal {
				return fmt.Errorf("at round %d", n)
			}
			return nil
		})
	}
	for _, dir := range l.active {
		l.verifyFrom(dir, max(0, rounds(l.writers[dir])-20))
	}
}

func (l *load) verifyFrom(dir string, from int) {
	span := fmt.Sprint(from, rounds(l.writers[dir]))
	for _, m := range l.c.Mounts {
		l.c.Job("verify", filepath.Join(m.Path, dir), span).Must()
	}
}
