package sim

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

var strideFlag = flag.Int("stride", 37, "TestPowerLossAtEveryStepOfAConversion tries every so many steps")

// A step is a change to any server's disk. Wherever the power fails, the data survives the loss of
// two more chunkservers, the conversion resumes, and no file of it is left behind.
func TestPowerLossAtEveryStepOfAConversion(t *testing.T) {
	testsize.Long(t)
	plain, small, wide := proto.Policy{Replicas: 3}, proto.Policy{Data: 2, Parity: 2}, proto.Policy{Data: 3, Parity: 2}
	for name, c := range map[string]struct {
		from, to proto.Policy
		files    int
	}{"encode": {plain, wide, 5}, "decode": {wide, plain, 3}, "recode": {small, wide, 5}} {
		t.Run(name, func(t *testing.T) {
			step, hit := 1+int(*seedFlag)%*strideFlag, true
			for ; hit && !t.Failed(); step += *strideFlag {
				t.Run(fmt.Sprint(step), func(t *testing.T) {
					stage(t, func(s *scene) { hit = s.interruptConversion(c.from, c.to, c.files, step) })
				})
			}
			if step-*strideFlag < 20 && !t.Failed() {
				t.Errorf("the conversion ended before step %d", step)
			}
		})
	}
}

// interruptConversion reports whether the conversion has so many steps.
func (s *scene) interruptConversion(from, to proto.Policy, files, step int) (hit bool) {
	random, operator := rand.New(rand.NewPCG(uint64(step), 4)), s.c.mounts[0]
	a, err := s.c.newArchive(operator, random, from, 1)
	s.must(err)
	a.files[0].resize(chunkSize)
	s.must(operator.with(a.files[0].ino, unix.O_RDWR, func(f *client.File) error { return f.Truncate(s.Context(), chunkSize) }))
	s.awaitChunkFiles(a, operator, int(max(from.Replicas, from.Data+from.Parity)))

	servers, lost := append(slices.Clone(s.c.chunks), s.c.master), make(chan struct{})
	var left atomic.Int32
	left.Store(int32(step))
	for _, m := range servers {
		defer m.limits.beforeChanges(func(*process, string) {
			if left.Add(-1) == 0 {
				for i, m := range servers {
					m.lose(uint64(step + i))
				}
				close(lost)
			}
		})()
	}
	set := make(chan error, 1)
	go func() { set <- a.setPolicy(operator, to) }()
	select {
	case <-lost:
	case <-time.After(conversionTime):
	}
	if left.Swap(0) > 0 {
		s.must(<-set)
		if got := s.chunkFileCount(); got != files {
			s.Errorf("%d chunk files after %v, want %d", got, conversionTime, files)
		}
		return false
	}
	<-lost

	down := someOf(random, 2, s.c.chunks)
	for _, m := range servers {
		if !slices.Contains(down, m) {
			m.power(random)
		}
	}
	s.must(a.verify(s.mount()))
	for _, m := range down {
		m.power(random)
	}
	s.must(<-set)
	s.must(s.c.healed(operator, false))
	s.must(a.setPolicy(operator, to)) // it may have been refused while servers were down
	s.awaitChunkFiles(a, operator, files)
	s.must(a.verify(s.mount()))
	return true
}

// conversionTime is enough for one chunk, and for deleting what it was.
const conversionTime = 15 * time.Second

func (s *scene) chunkFileCount() (count int) {
	for _, m := range s.c.chunks {
		count += len(chunkFiles(m.view(nil).disk, "/disk"))
	}
	return count
}

func (s *scene) awaitChunkFiles(a *archive, m *mount, want int) {
	s.Helper()
	_, err := a.awaitPolicy(m)
	s.must(err)
	for began := time.Now(); s.chunkFileCount() != want; time.Sleep(time.Second) {
		if time.Since(began) > 10*time.Minute {
			s.Fatalf("%d chunk files, want %d", s.chunkFileCount(), want)
		}
	}
}

// A new leader does not know what a client supports until it has resumed its session.
func TestAnAbsentClientIsNotTakenForAnOldOne(t *testing.T) {
	stage(t, func(s *scene) {
		operator, dead := s.mount(), s.mount()
		dead.lose(s.c)
		s.c.losePower([]*machine{s.c.master}, time.Millisecond)
		_, err := operator.client.SetPolicy(s.Context(), "/", &proto.Policy{Data: 2, Parity: 2}, false)
		s.must(err)
	})
}
