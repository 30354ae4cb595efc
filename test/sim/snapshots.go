package sim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/tools/treesync"
	"github.com/distrifs/distrifs/proto"
)

// keptSnapshots is how many snapshots outlive their round.
const keptSnapshots = 2

// snapshot is one that was taken, with the checksums that its files had when they were first read.
type snapshot struct {
	volume, name string
	sums         map[string]uint64 // by path
}

func (s *snapshot) path() string { return path.Join(s.volume, ".snapshots", s.name) }

// takeSnapshots takes and deletes snapshots while a relay runs. Each must show the relay after one
// of its steps: not before the last that returned before the request, nor after the last that began
// before the reply.
func (r *round) takeSnapshots(random *rand.Rand) (err error) {
	defer r.avoidStaleMaster()()
	relay, err := r.startRelay(fork(random))
	if err != nil {
		return err
	}
	defer func() {
		if err = errors.Join(err, relay.stop()); err == nil {
			err = r.restoreSnapshot(relay.path)
		}
	}()
	volume, inside := relay.path, ""
	if r.snapshotsOfRoot {
		volume, inside = "/", relay.path
	}
	for range 1 + random.IntN(3) {
		time.Sleep(upTo(random, oneOf(random, 100*time.Millisecond, 3*time.Second)))
		first := relay.returned()
		s, err := r.takeSnapshot(volume)
		if err != nil {
			return err
		}
		allowed := relay.statesFrom(first)
		if err := r.asReader(func(m *mount) error {
			if err := m.expectOneOf(path.Join(s.path(), inside), allowed); err != nil {
				return fmt.Errorf("%s, requested after step %d: %w", s.path(), first, err)
			}
			s.sums, err = m.checksums(s.path(), path.Join(s.path(), inside))
			return err
		}); err != nil {
			return err
		}
		r.history.count("snapshots")
		if r.snapshots = append(r.snapshots, s); len(r.snapshots) > keptSnapshots || coin(random) {
			if err := r.deleteSnapshot(random.IntN(len(r.snapshots))); err != nil {
				return err
			}
		}
	}
	return nil
}

// restoreSnapshot returns a volume to its oldest kept snapshot, if it has one. A client that has
// cached the later state must then see the snapshot's.
func (c *cluster) restoreSnapshot(volume string) error {
	i := slices.IndexFunc(c.snapshots, func(s *snapshot) bool { return s.volume == volume })
	if i < 0 {
		return nil
	}
	s := c.snapshots[i]
	return c.asReader(func(m *mount) error {
		if _, err := m.checksums(volume); err != nil {
			return err
		}
		c.history.note("the operator restores %s", s.path())
		if err := c.asOperator(func(operator *client.Client) error {
			_, err := treesync.Restore(context.Background(), operator, volume, s.name, nil)
			return err
		}); err != nil {
			return fmt.Errorf("restore %s: %w", s.path(), err)
		}
		c.history.count("restores of snapshots")
		live, err := m.checksums(volume)
		got := map[string]uint64{}
		for name, sum := range live {
			got[path.Join(s.path(), path.Base(name))] = sum
		}
		if err == nil && !maps.Equal(got, s.sums) {
			err = fmt.Errorf("%s was restored as %v, but has %v", s.path(), live, s.sums)
		}
		return err
	})
}

// asOperator repeats a command while faults refuse it.
func (c *cluster) asOperator(command func(*client.Client) error) error {
	for began := time.Now(); ; time.Sleep(time.Second) {
		err := command(c.mounts[0].client)
		kind := proto.KindOf(err)
		if time.Since(began) > healTime || kind != proto.Busy && kind != proto.Timeout && kind != proto.Unavailable && !c.refusedForSpace(err) {
			return err
		}
		c.history.note("the operator tries again: %v", err)
	}
}

func (c *cluster) takeSnapshot(volume string) (s *snapshot, err error) {
	err = c.asOperator(func(operator *client.Client) error {
		s = &snapshot{volume: volume, name: c.uniqueName("snapshot")} // a request that timed out may still succeed
		c.history.note("the operator requests %s", s.path())
		_, err := operator.CreateSnapshot(context.Background(), volume, s.name, nil)
		return err
	})
	c.history.note("the request for %s ends: %v", s.path(), err)
	return s, err
}

// deleteSnapshot checks a snapshot for the last time, and deletes it.
func (c *cluster) deleteSnapshot(i int) error {
	s := c.snapshots[i]
	c.snapshots = slices.Delete(c.snapshots, i, i+1)
	return c.asReader(func(m *mount) error {
		if err := s.verify(m); err != nil {
			return err
		}
		if err := c.dropSnapshot(s.volume, s.name); err != nil {
			return err
		}
		if _, err := m.client.Stat(context.Background(), s.path()); proto.KindOf(err) != proto.NotFound {
			return fmt.Errorf("stat of the deleted %s: %v", s.path(), err)
		}
		return nil
	})
}

func (c *cluster) dropSnapshot(volume, name string) error {
	c.history.note("the operator deletes the snapshot %s of %s", name, volume)
	repeated := false
	return c.asOperator(func(operator *client.Client) error {
		err := operator.DeleteSnapshot(context.Background(), volume, name)
		if repeated && proto.KindOf(err) == proto.NotFound {
			return nil
		}
		repeated = true
		return err
	})
}

// asReader runs read with a client that has nothing cached.
func (c *cluster) asReader(read func(*mount) error) error {
	m, err := c.visitor("reader")
	if err != nil {
		return err
	}
	defer m.close()
	return read(m)
}

// verifySnapshots checks that no kept snapshot has changed.
func (c *cluster) verifySnapshots() error {
	if len(c.snapshots) == 0 {
		return nil
	}
	return c.asReader(func(m *mount) (err error) {
		for _, s := range c.snapshots {
			err = errors.Join(err, s.verify(m))
		}
		return err
	})
}

func (s *snapshot) verify(m *mount) error {
	dirs := []string{s.path()}
	for name := range s.sums {
		dirs = append(dirs, path.Dir(name))
	}
	now, err := m.checksums(dirs...)
	if err == nil && !maps.Equal(now, s.sums) {
		err = fmt.Errorf("%s has changed from %v to %v", s.path(), s.sums, now)
	}
	return err
}

// checksums reads the regular files of some directories.
func (m *mount) checksums(dirs ...string) (map[string]uint64, error) {
	sums := map[string]uint64{}
	for _, dir := range slices.Compact(slices.Sorted(slices.Values(dirs))) {
		if err := m.eachFile(dir, func(name string, data []byte) { sums[path.Join(dir, name)] = hash(data) }); err != nil {
			return nil, err
		}
	}
	return sums, nil
}

func (m *mount) eachFile(dir string, visit func(name string, data []byte)) error {
	ctx, buffer := context.Background(), buffers.Get().(*[3 * chunkSize]byte)
	defer buffers.Put(buffer)
	entries, err := m.client.List(ctx, dir)
	for _, e := range entries {
		if err != nil || e.Type != unix.S_IFREG {
			continue
		}
		err = m.with(e.Inode, unix.O_RDONLY, func(f *client.File) error {
			n, err := f.ReadAtContext(ctx, buffer[:], 0)
			if visit(e.Name, buffer[:n]); errors.Is(err, io.EOF) {
				return nil
			}
			return err
		})
	}
	return err
}

func (m *mount) expectOneOf(dir string, allowed []relayState) error {
	got := relayState{}
	if err := m.eachFile(dir, func(name string, data []byte) { got[name] = decode(data, appended) }); err != nil {
		return err
	}
	if !slices.ContainsFunc(allowed, got.equal) {
		return fmt.Errorf("it has %v, which is none of the %d states from %v to %v", got, len(allowed), allowed[0], allowed[len(allowed)-1])
	}
	return nil
}
