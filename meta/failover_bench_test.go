package meta

import (
	"flag"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

var benchFiles = flag.Int("files", 100_000, "files of BenchmarkNewTerm")

// BenchmarkNewTerm times a new term's first located read and write beside the full block reports of
// 100 chunkservers, ten at a time. Every file has one chunk of three replicas.
func BenchmarkNewTerm(b *testing.B) {
	const servers = 100
	f := newFleetOf(b, servers, *benchFiles*3/servers, 1)
	session := f.propose(&state.OpenSession{}).Session
	var last state.Chunk
	f.store.Read(func(st *state.State) { last, _ = st.Chunk(proto.ChunkID(slices.Max(f.servers[0].slots))) })
	caller, ino := &pb.Caller{Session: uint64(session)}, uint64(last.Inode)
	located := func(reply *pb.ChunkLocations, err error) {
		if err != nil || slices.ContainsFunc(reply.Chunks[0].Chain, func(r *pb.Replica) bool { return r.Address == "" }) {
			b.Fatalf("located %v: %v", reply, err)
		}
	}
	for b.Loop() {
		f.endTerm()
		began := time.Now()
		mark := func(unit string) { b.ReportMetric(time.Since(began).Seconds()*1000, unit) }
		if err := f.beginTerm(); err != nil {
			b.Fatal(err)
		}
		mark("term-ms")
		turns := make(chan struct{}, 10) // the simulated chunkservers need the memory
		var registered, reported sync.WaitGroup
		for _, s := range f.servers {
			own := &fleet{Master: f.Master, b: b}
			registered.Go(func() { own.register(s) })
		}
		registered.Wait()
		for _, s := range f.servers {
			own := &fleet{Master: f.Master, b: b}
			reported.Go(func() {
				turns <- struct{}{}
				own.report(s)
				<-turns
			})
		}
		done := make(chan struct{})
		go func() { reported.Wait(); close(done) }()
		f.term.sessions.Attach(f.term.sessions.Find(session))
		f.term.checkGrace()
		located(f.GetChunkLocation(b.Context(), &pb.GetChunkLocationRequest{Caller: caller, Inode: ino, Count: 1}))
		mark("first-read-ms")
		write := func() {
			located(f.AssignChunk(b.Context(), &pb.AssignChunkRequest{Caller: caller, Inode: ino, Count: 1}))
			f.propose(&state.Commit{Inode: last.Inode, Size: 1})
		}
		write()
		mark("first-write-ms")
		var waits []time.Duration
		for reporting := true; reporting; {
			select {
			case <-done:
				reporting = false
			case <-time.After(10 * time.Millisecond):
			}
			sent := time.Now()
			write()
			waits = append(waits, time.Since(sent))
		}
		mark("reports-ms")
		slices.Sort(waits)
		b.ReportMetric(waits[len(waits)/2].Seconds()*1000, "write-median-ms")
		b.ReportMetric(waits[len(waits)-1].Seconds()*1000, "write-max-ms")
	}
}

func (f *fleet) propose(c state.Command) state.Result {
	result, err := f.store.Propose(c)
	if err != nil {
		f.b.Fatal(err)
	}
	return result
}
