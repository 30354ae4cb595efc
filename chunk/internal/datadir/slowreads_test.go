package datadir_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/internal/disk"
)

func TestDiskThatReadsSlowly(t *testing.T) {
	const slow = 200 * time.Millisecond
	for name, test := range map[string]struct {
		typical, probe, replicas, sync, lasts time.Duration
		sick                                  bool
	}{
		"while idle":          {time.Millisecond, slow, 0, 0, 45 * time.Second, true},
		"only its replicas":   {time.Millisecond, 0, slow, 0, 45 * time.Second, true},
		"briefly":             {time.Millisecond, slow, slow, 0, 25 * time.Second, false},
		"like all the others": {slow / 2, slow, slow, 0, 2 * time.Minute, false},
		"because it is busy":  {time.Millisecond, slow, slow, slow, 2 * time.Minute, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				mem := disk.NewMem()
				s, inB := Spread(t, mem)
				s.SetTypicalReadLatency(test.typical)
				var cured atomic.Bool
				mem.SetHook(func(op disk.Op, name string) error {
					switch {
					case cured.Load() || !strings.HasPrefix(name, "/b/"):
					case op == disk.OpSync:
						time.Sleep(test.sync)
					case op == disk.OpRead && name == "/b/probe":
						time.Sleep(test.probe)
					case op == disk.OpRead:
						time.Sleep(test.replicas)
					}
					return nil
				})
				vol := s.Volumes()[1]
				go vol.RunProbes(t.Context())
				go vol.WatchReads(t.Context())
				for end := time.Now().Add(test.lasts); time.Now().Before(end); time.Sleep(time.Second) {
					if test.replicas > 0 {
						_, err := s.Read(Chunk(int(inB[0])), 1, 0, make([]byte, 1), make([]uint32, 1))
						Must(t, err)
					}
				}
				if st := vol.Status(); st.Sick != test.sick || st.Fault != "" || st.ReadLatencyUs == 0 {
					t.Errorf("status %v", st)
				}
				cured.Store(true)
				time.Sleep(time.Minute)
				if st := vol.Status(); st.Sick {
					t.Errorf("not in service again: %v", st)
				}
			})
		})
	}
}
