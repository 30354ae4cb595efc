package sim

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// scene is a cluster in which a test has one thing happen after the other, where the simulation
// has them happen by chance.
type scene struct {
	*testing.T
	c *cluster
}

// stage runs a scene in time of its own, with clients that answer changes before they are durable.
func stage(t *testing.T, act func(s *scene)) { stageAt(t, 0, act) }

// stageAt is stage at a feature level; 0 is the highest.
func stageAt(t *testing.T, level proto.FeatureLevel, act func(s *scene)) {
	stageIn(t, shape{chunkservers: layouts[0], level: level}, act)
}

// stageIn is stage for a cluster of any shape.
func stageIn(t *testing.T, of shape, act func(s *scene)) {
	log := slog.New(slog.DiscardHandler)
	if *logFlag {
		log = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	synctest.Test(t, func(t *testing.T) {
		c := of.start(1, log)
		defer c.stop()
		c.namesBehind = true
		s := &scene{t, c}
		s.must(c.healed(s.mount(), false))
		act(s)
	})
}

func (s *scene) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *scene) mount() *mount {
	s.Helper()
	m, err := s.c.mount()
	s.must(err)
	return m
}

// part cuts a mount off from the master, or joins it again.
func (s *scene) part(m *mount, parted bool) {
	s.c.network.change(func() {
		s.c.network.parted[link{m.process.host, "master"}] = parted
		s.c.network.parted[link{"master", m.process.host}] = parted
	})
}

func (s *scene) open(m *mount, ino proto.InodeID) *client.File {
	s.Helper()
	f, err := m.client.OpenInode(s.Context(), root, ino, unix.O_RDWR)
	s.must(err)
	return f
}

// log makes a file of 1000 bytes, all synced, and appends to it as often as is said.
func (s *scene) log(m *mount, appends int) *client.File {
	s.Helper()
	f, err := m.client.CreateInode(s.Context(), root, proto.RootInode, "log", 0o666, unix.O_RDWR)
	s.must(err)
	s.write(f, 'a', 1000, 0)
	s.must(f.Sync(s.Context()))
	s.append(f, 1000, appends)
	return f
}

// append adds 100 bytes at a time and syncs them.
func (s *scene) append(f *client.File, end int64, times int) {
	s.Helper()
	for i := range int64(times) {
		s.write(f, 'a', 100, end+100*i)
		s.must(f.Sync(s.Context()))
	}
}

func (s *scene) write(f *client.File, b byte, n int, off int64) {
	s.Helper()
	_, err := f.WriteAt(bytes.Repeat([]byte{b}, n), off)
	s.must(err)
}

// crash kills a mount; then the file has to be what is wanted.
func (s *scene) crash(m *mount, f *client.File, want string) {
	s.Helper()
	m.lose(s.c)
	s.want(s.open(s.mount(), f.Inode()), want)
}

// want compares a file with its runs of equal bytes, as in "1000a 20.": a point is a zero.
func (s *scene) want(f *client.File, want string) {
	s.Helper()
	p := make([]byte, 3<<20)
	n, err := f.ReadAt(p, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		s.Fatal(err)
	}
	got := ""
	for p = bytes.ReplaceAll(p[:n], []byte{0}, []byte{'.'}); len(p) > 0; {
		rest := bytes.TrimLeft(p, string(p[:1]))
		got += fmt.Sprintf(" %d%c", len(p)-len(rest), p[0])
		p = rest
	}
	if got != " "+want {
		s.Errorf("the file is%s, want %s", got, want)
	}
}

func (s *scene) truncate(m *mount, f *client.File, size uint64) {
	s.Helper()
	_, err := m.client.SetAttr(s.Context(), root, f.Inode(), client.SetAttr{Size: &size})
	s.must(err)
}

// away is longer than a session lives that is not heard of.
const away = 35 * time.Second
