package client

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/memcluster"
)

// smallMaster is a cluster whose metadata may take 3 MiB, with the volume /job.
type smallMaster struct {
	*testing.T
	cluster *memcluster.Cluster
	admin   *Client
	job     proto.InodeID
}

var runawayUser, otherUser = Cred{UID: 1001, GID: 1001}, Cred{UID: 1002, GID: 1002}

func newSmallMaster(t *testing.T) *smallMaster {
	m := &smallMaster{T: t, cluster: memcluster.Start(t, memcluster.Options{Replicas: 1, LeaseTime: 30 * time.Second, Memory: 12 << 20})}
	m.admin = m.mount(root)
	for _, name := range []string{"other", "job"} {
		dir, err := m.admin.Mkdir(t.Context(), Cred{}, proto.RootInode, name, 0o777)
		must(t, err)
		m.job = dir.Inode
	}
	_, err := m.admin.MakeVolume(t.Context(), "/job")
	must(t, err)
	return m
}

func (m *smallMaster) mount(user Cred) *Client {
	return connect(m.T, m.cluster, func(o *Options) { o.Cred, o.NamesBehind = user, true })
}

func (m *smallMaster) memory() *pb.MetadataMemory {
	status, err := m.admin.Status(m.Context())
	must(m.T, err)
	return status.MetadataMemory
}

func (m *smallMaster) inTrash(dir string) (n int) {
	_, err := m.admin.ListTrash(m.Context(), dir, func(*pb.TrashEntry) error { n++; return nil })
	must(m.T, err)
	return n
}

// fill repeats a step until it fails for lack of memory, and returns how often it has succeeded.
func (m *smallMaster) fill(c *Client, step func(i int) error) (done int) {
	m.Helper()
	for ; ; done++ {
		err := step(done)
		if errors.Is(err, proto.NoSpace) && strings.Contains(err.Error(), "memory for metadata") {
			break
		}
		must(m.T, err)
		if done > 1<<17 {
			m.Fatal("nothing is refused")
		}
		if done%32 == 0 {
			time.Sleep(10 * time.Millisecond) // fake time stands still otherwise, and nothing would be sent
		}
	}
	must(m.T, c.SyncDir(m.Context(), m.job)) // it reports what was acknowledged and then lost
	return done
}

// runaway adds the ith piece of some kind of metadata to /job. last is for its own use.
type runaway func(m *smallMaster, c *Client, i int, last *proto.InodeID) error

func (m *smallMaster) mknod(c *Client, name string, made *proto.InodeID) error {
	attr, err := c.Mknod(m.Context(), c.opts.Cred, m.job, name, posix.TypeRegular|0o644, 0)
	*made = attr.Inode
	return err
}

func attributesOf(size int) runaway {
	return func(m *smallMaster, c *Client, i int, file *proto.InodeID) error {
		if err := m.mknod(c, fmt.Sprint(i), file); err != nil {
			return err
		}
		return c.SetXattr(m.Context(), c.opts.Cred, *file, "user.a", make([]byte, size), 0)
	}
}

func longName(i int) string { return fmt.Sprintf("%0255d", i) }

var runaways = map[string]runaway{
	"large attributes":  attributesOf(60_000),
	"queued attributes": attributesOf(2000),
	"long names": func(m *smallMaster, c *Client, i int, file *proto.InodeID) error {
		return m.mknod(c, longName(i), file)
	},
	"symlinks": func(m *smallMaster, c *Client, i int, _ *proto.InodeID) error {
		_, err := c.Symlink(m.Context(), runawayUser, m.job, fmt.Sprint(i), strings.Repeat("x", 4000))
		return err
	},
	"hard links": func(m *smallMaster, c *Client, i int, file *proto.InodeID) error {
		if i == 0 {
			return m.mknod(c, "file", file)
		}
		_, err := c.Link(m.Context(), runawayUser, *file, m.job, longName(i))
		return err
	},
}

func TestARunawayUserIsRefusedAloneAndMakesRoomByDeleting(t *testing.T) {
	for name, step := range runaways {
		for _, trash := range []time.Duration{0, time.Hour} {
			t.Run(fmt.Sprint(name, ", trash ", trash), func(t *testing.T) {
				if name == "long names" || name == "hard links" {
					testsize.Long(t)
				}
				synctest.Test(t, func(t *testing.T) {
					m, ctx := newSmallMaster(t), t.Context()
					_, err := m.admin.SetTrash(ctx, "/", trash, 0)
					must(t, err)
					job, other, last := m.mount(runawayUser), m.mount(otherUser), new(proto.InodeID)
					must(t, other.OS(ctx).WriteFile("/other/deleted", []byte("x"), 0o644))
					must(t, other.Remove(ctx, "/other/deleted"))
					made := m.fill(job, func(i int) error { return step(m, job, i, last) })

					got := m.memory()
					if got.UsedBytes < got.HeavyLimitBytes*19/20 || got.UsedBytes >= got.LimitBytes || got.User != runawayUser.UID || got.Path != "/job" {
						t.Fatalf("after %d steps: %v", made, got)
					}
					must(t, other.OS(ctx).WriteFile("/other/file", []byte("data"), 0o644))
					must(t, other.Sync(ctx))
					_, err = m.admin.CreateSnapshot(ctx, "/other", "s", nil)
					must(t, errors.Join(err, m.admin.DeleteSnapshot(ctx, "/other", "s")))

					entries, err := m.admin.List(ctx, "/job")
					if must(t, err); len(entries) < made {
						t.Fatalf("%d of %d acknowledged names exist", len(entries), made)
					}
					for _, e := range entries {
						must(t, job.Unlink(ctx, runawayUser, m.job, e.Name))
					}
					// The trash has begun pages of other sizes meanwhile, which matters at this scale.
					if again := m.fill(job, func(i int) error { return step(m, job, i, last) }); again < made/2 {
						t.Errorf("%d steps fit at first, but %d after deleting all: %v", made, again, m.memory())
					}
					if own, others := m.inTrash("/job"), m.inTrash("/other"); own != 0 || (others == 1) != (trash > 0) {
						t.Errorf("the trash has %d entries of the refused user, and %d of the other", own, others)
					}
				})
			})
		}
	}
}

func TestManyUsersTogetherMeetTheLimitAlsoAfterARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, ctx := newSmallMaster(t), t.Context()
		c := m.mount(root)
		symlink := func(i int) error {
			_, err := c.Symlink(ctx, Cred{UID: 2000 + uint32(i%50)}, m.job, fmt.Sprint(i), strings.Repeat("x", 4000))
			return err
		}
		f, err := c.OpenFile(ctx, "/other/open", os.O_CREATE|os.O_WRONLY, 0o644)
		must(t, err)
		made := m.fill(c, symlink)
		if got := m.memory(); got.UsedBytes < got.LimitBytes || got.UsedBytes > got.LimitBytes*11/10 {
			t.Fatalf("after %d steps: %v", made, got)
		}
		_, err = f.WriteAt([]byte("buffered"), 5<<20)
		must(t, errors.Join(err, f.Close()))
		if _, err := m.admin.CreateSnapshot(ctx, "/", "s", nil); !errors.Is(err, proto.NoSpace) || !strings.Contains(err.Error(), "memory") {
			t.Errorf("a snapshot: %v", err)
		}

		m.cluster.KillMaster()
		m.cluster.RestartMaster()
		if more := m.fill(c, func(i int) error { return symlink(made + i) }); more > made/10 {
			t.Errorf("%d more fit after the restart", more)
		}
		must(t, m.admin.RemoveAll(ctx, "/job/0"))
		for i := 1; i < made; i++ {
			must(t, c.Unlink(ctx, root, m.job, fmt.Sprint(i)))
		}
		must(t, symlink(0))
	})
}

func TestSnapshotsOfChangingAttributesMeetTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, ctx := newSmallMaster(t), t.Context()
		job, files := m.mount(runawayUser), make([]proto.InodeID, 8)
		for i := range files {
			must(t, attributesOf(60_000)(m, job, i, &files[i]))
		}
		snapshots := 0
		m.fill(job, func(i int) error {
			if i%len(files) == 0 {
				if _, err := m.admin.CreateSnapshot(ctx, "/job", fmt.Sprint(snapshots), nil); err != nil {
					return err
				}
				snapshots++
			}
			return job.SetXattr(ctx, runawayUser, files[i%len(files)], "user.a", make([]byte, 60_000), 0)
		})
		if got := m.memory(); snapshots < 3 || got.User != runawayUser.UID || got.UserBytes < got.LimitBytes/2 {
			t.Errorf("after %d snapshots: %v", snapshots, got)
		}
		must(t, job.RemoveXattr(ctx, runawayUser, files[7], "user.a"))
		for i := range files {
			must(t, job.Unlink(ctx, runawayUser, m.job, fmt.Sprint(i)))
		}
		for i := range snapshots {
			must(t, m.admin.DeleteSnapshot(ctx, "/job", fmt.Sprint(i)))
		}
		must(t, attributesOf(60_000)(m, job, 0, new(proto.InodeID)))
	})
}

func TestOneClientCannotTakeAllOpens(t *testing.T) {
	testsize.Long(t)
	synctest.Test(t, func(t *testing.T) {
		m, ctx := newSmallMaster(t), t.Context()
		leaky := connect(t, m.cluster, func(o *Options) { o.Cred = runawayUser })
		var files []*File
		for {
			f, err := leaky.Create(ctx, fmt.Sprint("/job/", len(files)))
			if errors.Is(err, proto.NoSpace) && strings.Contains(err.Error(), "files open") {
				break
			}
			if must(t, err); len(files) > 5000 {
				t.Fatal("nothing is refused")
			}
			files = append(files, f)
		}
		must(t, m.mount(otherUser).OS(ctx).WriteFile("/other/file", nil, 0o644))
		for _, f := range files {
			must(t, f.Close())
		}
		time.Sleep(time.Minute) // the client reports its closes late
		for i := range 3000 {
			_, err := leaky.OpenFile(ctx, fmt.Sprint("/job/", i), os.O_WRONLY, 0)
			must(t, err)
		}
	})
}

func TestARunawayThatOnlyAddsChunksIsRefusedAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, ctx := newSmallMaster(t), t.Context()
		job, other := m.mount(runawayUser), m.mount(otherUser)
		f, err := job.Create(ctx, "/job/sparse")
		must(t, err)
		m.fill(job, func(i int) error { return runaways["symlinks"](m, job, i, nil) }) // a shorter way there
		m.fill(job, func(i int) error {
			_, err := f.WriteAt([]byte{1}, int64(i)<<20)
			if i%32 == 0 {
				err = errors.Join(err, f.Sync(ctx))
			}
			return err
		})
		if got := m.memory(); got.UsedBytes <= got.HeavyLimitBytes || got.UsedBytes >= got.LimitBytes {
			t.Fatal(got)
		}
		must(t, errors.Join(other.OS(ctx).WriteFile("/other/file", []byte("data"), 0o644), other.Sync(ctx)))
		_ = f.Close() // it may repeat the refusal
	})
}

func TestLargeRequestsOfOneClientGetAShareOfTheMaster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, ctx := newSmallMaster(t), t.Context()
		job, other, files := m.mount(runawayUser), m.mount(otherUser), make([]proto.InodeID, 9)
		for i := range files {
			must(t, m.mknod([]*Client{job, other}[i/8], fmt.Sprint(i), &files[i]))
		}
		var held atomic.Int32
		release := make(chan struct{})
		m.cluster.Hook(func(_ string, request any, after bool) error {
			if r, ok := request.(*pb.SetXattrRequest); ok && !after && r.Inode != uint64(files[8]) {
				held.Add(1)
				<-release
			}
			return nil
		})
		var calls errgroup.Group
		for _, file := range files[:8] {
			calls.Go(func() error { return job.SetXattr(ctx, runawayUser, file, "user.a", make([]byte, 60_000), 0) })
		}
		time.Sleep(time.Second)
		if held.Load() != 3 { // half of a 32nd of the memory
			t.Errorf("the master holds %d requests", held.Load())
		}
		must(t, other.SetXattr(ctx, otherUser, files[8], "user.a", make([]byte, 60_000), 0))
		close(release)
		must(t, calls.Wait())
	})
}
