package sim

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
)

// Every chunk needs the chunkserver that restarts, so those made meanwhile lack a replica: small
// files, files that a client has reserved, and logs that never rest.
func TestReplicasAreCompleteSoonAfterARestartUnderLoad(t *testing.T) {
	const down, soon, watched = 20 * time.Second, 20 * time.Second, 20 * time.Second
	for _, withMaster := range []bool{false, true} {
		t.Run(fmt.Sprint("with master ", withMaster), func(t *testing.T) {
			stageFiler(t, shape{chunkservers: layouts[0]}, func(f filer) {
				_, err := f.m.client.SetPolicy(f.Context(), "/", &proto.Policy{Replicas: chunkServers, MinReplicas: minReplicas}, false)
				f.must(err)
				var load sync.WaitGroup
				defer load.Wait()
				end := time.Now().Add(5*time.Second + down + soon + watched)
				load.Go(func() { f.work(time.Until(end)) })
				load.Go(func() {
					log := f.newFile(f.mount(), proto.RootInode, "log")
					for size := int64(0); time.Now().Before(end); size += 100 {
						f.append(log, size, 1)
						time.Sleep(300 * time.Millisecond)
					}
				})
				hit := []*machine{f.c.chunks[0]}
				time.Sleep(5 * time.Second)
				hit[0].lose(1)
				if time.Sleep(down - time.Second); withMaster {
					f.c.master.lose(1)
					hit = append(hit, f.c.master)
				}
				time.Sleep(time.Second)
				for _, m := range hit {
					m.power(f.c.random)
				}
				for time.Sleep(soon); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
					f.wantComplete()
				}
			})
		})
	}
}
