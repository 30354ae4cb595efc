package sim

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

var quotaSeeds = flag.Uint64("quotas", 3, "seeds of TestSharedFilesAtTheirQuotas")

// changeAtRandom makes one call on one of a few shared files. Only that call may exceed a quota.
func (s *scene) changeAtRandom(m *mount, random *rand.Rand) (what string, err error) {
	ctx, name := s.Context(), func() string { return fmt.Sprint("/v/", random.IntN(8)) }
	f, err := m.client.OpenFile(ctx, name(), unix.O_RDWR|unix.O_CREAT, 0o666)
	if err != nil {
		return "open", err
	}
	off, n := oneOf[int64](random, 0, chunkSize)+random.Int64N(40*proto.BlockSize), 1+random.Int64N(10*proto.BlockSize)
	write := func() error { _, err := f.WriteAt(make([]byte, n), off); return err }
	switch what = oneOf(random, "write", "write", "write", "append", "truncate", "allocate", "punch", "chown", "copy", "remove"); what {
	case "write":
		err = write()
	case "append":
		for i := 0; i < 3 && err == nil; i++ {
			if _, err = f.AppendContext(ctx, make([]byte, n/4+1), nil); err == nil {
				s.must(f.Sync(ctx))
			}
		}
	case "truncate":
		err = f.Truncate(ctx, off)
	case "allocate":
		err = f.Allocate(ctx, off, n, coin(random))
	case "punch":
		err = f.PunchHole(ctx, off, n)
	case "chown":
		if err = write(); err == nil {
			_, err = f.SetAttr(ctx, root, client.SetAttr{UID: new(random.Uint32N(3)), GID: new(random.Uint32N(2))})
		}
	case "copy":
		if from, missing := m.client.Open(ctx, name()); missing == nil {
			if from.Inode() != f.Inode() {
				_, err = from.CopyRange(ctx, f, 0, 0, 2*chunkSize)
			}
			s.must(from.Close())
		}
	case "remove":
		err = m.client.Remove(ctx, name())
	}
	time.Sleep(upTo(random, 20*time.Millisecond))
	if closed := f.Close(); closed != nil {
		return what, errors.New("close: " + closed.Error())
	}
	return what, err
}

// Leases, credit and commits wait for each other here. No call may get stuck, and no limit be passed.
func TestSharedFilesAtTheirQuotas(t *testing.T) {
	testsize.Long(t)
	for seed := range *quotaSeeds {
		stage(t, func(s *scene) {
			operator := s.mount().client
			s.must(operator.MkdirAll(s.Context(), "/v", 0o777))
			for _, q := range []client.Quota{
				{Bytes: new(uint64(120 * proto.BlockSize)), Inodes: new(uint64(8))},
				{Scope: pb.QuotaScope_QUOTA_USER, ID: 1, Bytes: new(uint64(30 * proto.BlockSize))},
				{Scope: pb.QuotaScope_QUOTA_GROUP, ID: 1, Bytes: new(uint64(50 * proto.BlockSize)), Inodes: new(uint64(3))},
			} {
				_, err := operator.SetQuota(s.Context(), "/v", q)
				s.must(err)
			}
			var workers sync.WaitGroup
			mounts := []*mount{s.mount(), s.mount(), s.mount()}
			for i := range 2 * len(mounts) {
				random := rand.New(rand.NewPCG(seed, uint64(i)))
				workers.Go(func() {
					for call := 0; call < 60 && !s.Failed(); call++ {
						began := time.Now()
						what, err := s.changeAtRandom(mounts[i/2], random)
						kind, took := proto.KindOf(err), time.Since(began)
						frees := what == "truncate" || what == "punch" || what == "remove"
						if err != nil && kind != proto.NotFound && (kind != proto.QuotaExceeded || frees) || took > leaseTime/2 {
							s.Errorf("seed %d: %s took %v: %v", seed, what, took, err)
						}
						reply, err := operator.Volume(s.Context(), "/v")
						s.must(err)
						for _, a := range reply.Volume.Accounts {
							if proto.QuotaFill(a) > 1 {
								s.Errorf("seed %d: after %s: %v", seed, what, a)
							}
						}
					}
				})
			}
			workers.Wait()
		})
	}
}
