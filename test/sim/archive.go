package sim

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/erasure"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	equal "github.com/distrifs/distrifs/test/internal/replicas"
)

const archiveDir = "archive"

// archive is a directory whose storage policy changes, with files that are long enough to be
// erasure-coded. One goroutine at a time changes them and syncs each change, so their contents are
// known exactly, even after a blackout.
type archive struct {
	*cluster
	choices []proto.Policy // the cluster can place them, and they survive as much as three replicas
	policy  proto.Policy
	files   []*archivedFile
}

type archivedFile struct {
	ino  proto.InodeID
	data []byte
}

// placeablePolicies lists coded policies first.
func (s shape) placeablePolicies() (list []proto.Policy) {
	for _, spread := range []proto.Spread{proto.SpreadHost, proto.SpreadRack} {
		for data := uint8(2); int(data)+2 <= s.hosts(); data++ {
			list = append(list, proto.Policy{Data: data, Parity: 2, Spread: spread})
		}
	}
	if s.hosts() > replicas {
		list = append(list, proto.Policy{Data: 2, Parity: 2, Label: coldTier, ColdLabel: fastLabel, After: time.Second})
	}
	return append(list, proto.Policy{Replicas: 3, Label: fastTier, ColdLabel: coldTier, After: 8 * time.Second},
		proto.Policy{Replicas: 3, Spread: proto.SpreadRack}, proto.Policy{Replicas: 3, Label: fastLabel}, proto.Policy{Replicas: 4})
}

func (c *cluster) newArchive(m *mount, random *rand.Rand, policy proto.Policy, files int) (*archive, error) {
	ctx, a := context.Background(), &archive{cluster: c, choices: c.placeablePolicies()}
	dir, err := m.client.Mkdir(ctx, root, proto.RootInode, archiveDir, 0o777)
	if err == nil {
		err = a.setPolicy(m, policy)
	}
	if err != nil {
		return nil, err
	}
	for i := range files {
		f, err := m.client.CreateInode(ctx, root, dir.Inode, fmt.Sprint(i), 0o666, unix.O_RDWR)
		if err != nil {
			return nil, err
		}
		file := &archivedFile{ino: f.Inode()}
		a.files = append(a.files, file)
		if err := errors.Join(file.write(f, random, 0, chunkSize+oneOf(random, 0, 1, 5000)), f.Sync(ctx), f.Close()); err != nil {
			return nil, err
		}
	}
	return a, errors.Join(m.client.SyncDir(ctx, dir.Inode), m.client.SyncDir(ctx, proto.RootInode))
}

// setPolicy keeps the old policy if faults have left too few chunkservers for the new one.
func (a *archive) setPolicy(m *mount, policy proto.Policy) error {
	err := a.withSpace(func() error {
		_, err := m.client.SetPolicy(context.Background(), "/"+archiveDir, &policy, true)
		return err
	})
	a.history.note("the archive gets the policy %v: %v", policy.WithDefaults(), err)
	if kind := proto.KindOf(err); len(a.files) > 0 && (kind == proto.Invalid || kind == proto.Busy) {
		return nil
	}
	a.policy = policy
	return err
}

// work is the episode of the fault "policy". Its pauses let changes land in every step of a
// conversion.
func (a *archive) work(random *rand.Rand) error {
	for range 1 + random.IntN(4) {
		time.Sleep(upTo(random, oneOf(random, 20*time.Millisecond, time.Second, 6*time.Second)))
		m, file := oneOf(random, a.mounts[1:]...), oneOf(random, a.files...)
		if random.IntN(4) == 0 {
			if err := a.setPolicy(a.mounts[0], oneOf(random, a.choices...)); err != nil {
				return err
			}
			continue
		}
		err := m.with(file.ino, unix.O_RDWR, func(f *client.File) error {
			time.Sleep(oneOf(random, 0, 0, upTo(random, 4*time.Second)))
			err := a.change(m, f, file, random)
			time.Sleep(oneOf(random, 0, 0, upTo(random, 4*time.Second)))
			return err
		})
		time.Sleep(oneOf(random, 0, upTo(random, 4*time.Second)))
		if err == nil {
			err = m.client.Sync(context.Background())
		}
		if err == nil {
			err = file.verify(oneOf(random, a.mounts...))
		}
		if err != nil {
			return fmt.Errorf("inode %v: %w", file.ino, err)
		}
	}
	return nil
}

func (a *archive) change(m *mount, f *client.File, file *archivedFile, random *rand.Rand) error {
	ctx, n := context.Background(), 1+random.IntN(oneOf(random, 100, 70_000))
	off := max(0, oneOf(random, 0, erasure.CellSize, 2*erasure.CellSize, chunkSize)-random.IntN(n+1))
	what := oneOf(random, "write", "write", "append", "truncate", "punch", "reflink")
	a.history.note("%s: inode %v of %d bytes: %s, %d at %d", m.process.host, file.ino, len(file.data), what, n, off)
	switch source := oneOf(random, a.files...); {
	case what == "write":
		return file.write(f, random, off, n)
	case what == "append":
		return file.write(f, random, len(file.data), n)
	case what == "truncate": // and back, so that what was cut off must read as zeros
		size := max(len(file.data), chunkSize)
		file.resize(off)
		file.resize(size)
		return errors.Join(a.withSpace(func() error { return f.Truncate(ctx, int64(off)) }),
			a.withSpace(func() error { return f.Truncate(ctx, int64(size)) }))
	case what == "punch":
		clear(file.data[min(off, len(file.data)):min(off+n, len(file.data))])
		return a.withSpace(func() error { return f.PunchHole(ctx, int64(off), int64(n)) })
	case source != file:
		copy(file.data, source.data[:chunkSize])
		return m.with(source.ino, unix.O_RDONLY, func(from *client.File) error {
			return a.withSpace(func() error {
				copied, err := from.CopyRange(ctx, f, 0, 0, chunkSize)
				if err == nil && copied != chunkSize {
					err = fmt.Errorf("%d bytes were copied", copied)
				}
				return err
			})
		})
	}
	return nil
}

func (file *archivedFile) resize(size int) {
	file.data = append(file.data[:min(size, len(file.data))], make([]byte, max(0, size-len(file.data)))...)
}

func (file *archivedFile) write(f *client.File, random *rand.Rand, off, n int) error {
	var seed [32]byte
	binary.LittleEndian.PutUint64(seed[:], random.Uint64())
	file.resize(max(len(file.data), off+n))
	p := file.data[off : off+n]
	_, _ = rand.NewChaCha8(seed).Read(p) // never fails
	equal.EqualizeChecksums(p, int64(off))
	_, err := f.WriteAtContext(context.Background(), p, int64(off))
	return err
}

func (file *archivedFile) verify(m *mount) error {
	buffer := buffers.Get().(*[3 * chunkSize]byte)
	defer buffers.Put(buffer)
	return m.with(file.ino, unix.O_RDONLY, func(f *client.File) error {
		n, err := f.ReadAtContext(context.Background(), buffer[:], 0)
		if err != nil && !errors.Is(err, io.EOF) {
			return fmt.Errorf("%s reads inode %v: %w", m.process.host, file.ino, err)
		}
		if bytes.Equal(buffer[:n], file.data) {
			return nil
		}
		at := 0
		for at < min(n, len(file.data)) && buffer[at] == file.data[at] {
			at++
		}
		return fmt.Errorf("%s reads %d bytes of inode %v, want %d; they differ at %d", m.process.host, n, file.ino, len(file.data), at)
	})
}

// verify does nothing in a run without an archive.
func (a *archive) verify(m *mount) (err error) {
	if a == nil {
		return nil
	}
	for _, file := range a.files {
		err = errors.Join(err, file.verify(m))
	}
	return err
}

// awaitPolicy waits until all data meets the policy.
func (a *archive) awaitPolicy(m *mount) (usage *pb.PolicyUsage, err error) {
	for began := time.Now(); time.Since(began) < healTime; time.Sleep(time.Second) {
		reply, err := m.client.PolicyUsage(context.Background(), "/"+archiveDir)
		if err != nil {
			return nil, err
		}
		if usage = reply.Usage; reply.Job == nil && usage.Meeting.GetChunks() == usage.Total.GetChunks() {
			return usage, nil
		}
	}
	return nil, fmt.Errorf("the archive does not meet the policy %v: %v", a.policy.WithDefaults(), usage)
}

// finish runs after the last fault. The archive must come to meet its policy, and then survive the
// loss of any rack or any two chunkservers. Flipped bits may still be undetected in the first rack.
func (a *archive) finish(random *rand.Rand, flipped bool) error {
	if a == nil {
		return nil
	}
	usage, err := a.awaitPolicy(a.mounts[0])
	if err != nil {
		return err
	}
	if usage.Coded.GetChunks() > 0 {
		a.history.count("runs that end with coded chunks")
	}
	if usage.Cold.GetChunks() > 0 {
		a.history.count("runs that end with chunks on a cold tier")
	}
	reader, err := a.visitor("reader")
	if err != nil {
		return err
	}
	defer reader.close()
	lost := oneOf(random, a.rack(random.IntN(rackCount)), someOf(random, 2, a.chunks))
	if flipped {
		lost = a.rack(0)
	}
	a.history.note("%v are killed", machineNames(lost))
	for _, m := range lost {
		m.kill()
		defer m.start()
	}
	return a.verify(reader)
}

func machineNames(machines []*machine) (names []string) {
	for _, m := range machines {
		names = append(names, m.name)
	}
	return names
}
