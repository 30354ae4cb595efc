package observe

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/fusefs/internal/transport"
	"github.com/distrifs/distrifs/internal/calltrace"
	"github.com/distrifs/distrifs/internal/loadreport"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/internal/waits"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const lookup, read, fsync = 1, 15, 20

// fixture is a mount whose nodes from 100 on are files in the directory 2. Threads from 1000 on are
// processes of a script, and the others belong to process 7.
type fixture struct {
	*Observer
	unfinished []*transport.Blocked
	disks      []*pb.SlowDisk // the master's answer
	asked      []uint32
}

const hostile, reported = "\x1b[2J\xff\n", "\x1b[2J" + printable.Mark + "\u00ff\n"

func (*fixture) Inode(node uint64) proto.InodeID { return proto.InodeID(node) }
func (*fixture) DirectoryOf(uint64) uint64       { return 2 }

func (*fixture) PathOf(node uint64) (proto.InodeID, string, bool) {
	if node < 100 {
		return 1, "/dir", false
	}
	return 1, fmt.Sprint("/dir/", hostile, node), node == 101
}

func (*fixture) LocalReplica(proto.InodeID, uint64) (waits.Cause, bool) {
	return waits.Cause{Kind: waits.Chunkserver, Disk: "/local"}, true
}

func (f *fixture) Ping(context.Context) error {
	f.asked = f.state().SlowChunkservers
	f.Control(&pb.MountControl{SlowDisks: f.disks})
	return nil
}

func (f *fixture) state() *pb.MountState {
	state := &pb.MountState{}
	f.Describe(state)
	return state
}

func run(t *testing.T, test func(*testing.T, *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{}
		f.Observer = New(Config{
			Mountpoint: "/mnt", Names: f, Client: f, Unfinished: func() []*transport.Blocked { return f.unfinished },
			ProcessOf: func(thread uint32) procfs.Process {
				if thread >= 1000 {
					return procfs.Process{PID: thread, Parent: 999, Name: "stat"}
				}
				return procfs.Process{PID: 7, Parent: 1, Name: hostile}
			},
		})
		test(t, f)
	})
}

// wait makes a call that waits for one cause.
func (f *fixture) wait(op transport.Op, cause waits.Cause, d time.Duration) {
	b := &transport.Blocked{Request: transport.Request{Op: op, Node: 100, Thread: 8}, Began: time.Now()}
	w := b.Waits.Begin(cause)
	time.Sleep(d)
	w.End()
	f.Finished(b, 0)
}

func TestAFloodOfShortProcessesOverManyFilesStandsOut(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		if f.Counting() || f.state().Report != nil {
			t.Fatal("it counts although nobody watches")
		}
		f.Control(&pb.MountControl{Watched: true})
		for i := range 100 {
			f.Count(transport.Request{Op: read, Node: 100, UID: 5, Thread: uint32(7 + i%4)}, time.Millisecond, 10, 0)
		}
		for i := range 1000 {
			f.Count(transport.Request{Op: lookup, Node: uint64(101 + i), UID: 6, Thread: uint32(1000 + i)}, time.Microsecond, 0, 0)
		}
		f.unfinished = []*transport.Blocked{{Request: transport.Request{Op: read, Node: 100, UID: 5, Thread: 7}, Began: time.Now()}}
		time.Sleep(time.Second)
		r := f.state().Report
		if _, err := protobuf.Marshal(r); err != nil || r.Processes[1].Process.Name != reported || r.Paths[1].Below != "/dir/"+reported+"100" {
			t.Errorf("names are not plain UTF-8: %v, %v", r, err)
		}
		if r.Total.Calls != 1100 || r.Total.ReadBytes != 1000 || r.Total.SlowestUs != 1e6 || r.Users[0].Uid != 6 || r.Users[0].MostFrequent != "lookup" {
			t.Errorf("total %v, users %v", r.Total, r.Users)
		}
		if p := r.Processes; len(p) != 2 || p[0].Process.Count != 1000 || p[0].Process.ParentPid != 999 || p[1].Process.Pid != 7 || p[1].Calls != 100 {
			t.Errorf("processes %v", p)
		}
		if p := r.Paths; len(p) != loadreport.MaxRows || p[0].Below != "/dir" || p[1].Calls != 100 || !p[len(p)-1].Rest {
			t.Errorf("paths %v", p)
		}
	})
}

func TestAnUnfinishedCallHasItsRows(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		f.unfinished = []*transport.Blocked{{Request: transport.Request{Op: fsync, Node: 2, UID: 5, Thread: 8}, Began: time.Now()}}
		time.Sleep(time.Second)
		f.Control(&pb.MountControl{Watched: true})
		time.Sleep(time.Second)
		r := f.state().Report
		for _, rows := range [][]*pb.CallCounts{{r.Total}, r.Users, r.Processes, r.Paths} {
			if len(rows) != 1 || rows[0].Calls != 0 || rows[0].SlowestUs != 2e6 || rows[0].MostFrequent != "fsync" {
				t.Fatalf("rows %v", rows)
			}
		}
		if r.Users[0].Uid != 5 || r.Processes[0].Process.Pid != 7 || r.Paths[0].Below != "/dir" {
			t.Errorf("report %v", r)
		}
	})
}

func TestReleasesAreNotChargedToRoot(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		const release, releaseDir = 18, 29
		f.Control(&pb.MountControl{Watched: true})
		for _, r := range []transport.Request{{Op: read, Node: 100, UID: 5, Thread: 7}, {Op: release, Node: 100}, {Op: releaseDir, Node: 2}} {
			f.Count(r, time.Millisecond, 0, 0)
		}
		f.unfinished = []*transport.Blocked{{Request: transport.Request{Op: release, Node: 100}, Began: time.Now()}}
		time.Sleep(time.Second)
		if r := f.state().Report; r.Total.Calls != 1 || len(r.Users) != 1 || r.Users[0].Uid != 5 || len(r.Processes) != 1 {
			t.Errorf("report %v", r)
		}
	})
}

func TestTheCountsAreBoundedAndLoseNoCall(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		f.Control(&pb.MountControl{Watched: true})
		const calls = 5 * maxCallers
		for i := range uint32(calls) {
			f.Count(transport.Request{Op: 4096, Node: uint64(100 + i), UID: i, Thread: i}, 0, 0, 0)
		}
		if n := len(f.counts.callers); n > 2*maxCallers+1 {
			t.Errorf("%d callers", n)
		}
		time.Sleep(time.Second)
		r := f.state().Report
		for _, rows := range [][]*pb.CallCounts{r.Users, r.Processes, r.Paths} {
			var sum uint64
			for _, row := range rows {
				sum += row.Calls
			}
			if sum != calls || len(rows) > loadreport.MaxRows {
				t.Errorf("%d calls in %d rows", sum, len(rows))
			}
		}
	})
}

func TestRoutineCallsDoNotDisplaceAStall(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		f.wait(lookup, waits.Cause{Kind: waits.Recall, Session: 3}, 9*time.Second)
		for range 3 * keptPerTier {
			f.wait(fsync, waits.Cause{Kind: waits.Master}, 20*time.Millisecond)
			f.wait(fsync, waits.Cause{Kind: waits.Master}, 20*time.Microsecond)
		}
		f.unfinished = []*transport.Blocked{{Request: transport.Request{Op: read, Node: 100}, Began: time.Now()}}
		time.Sleep(time.Second)
		calls := f.Report(calltrace.Everybody).Calls
		first, last := calls[0], calls[len(calls)-1]
		if len(calls) != keptPerTier+2 || first.Seconds != 9 || first.PID != 7 || first.Waits[0].Session != 3 || first.Path != "/mnt/dir/"+reported+"100" {
			t.Errorf("%d calls, the first %+v", len(calls), first)
		}
		if !last.Unfinished || last.Waits[0].Disk != "/local" {
			t.Errorf("the short-circuit read is %+v", last)
		}
	})
}

func TestOnlyADiskThatExplainsAWaitIsBlamed(t *testing.T) {
	disk := func(node uint32, path string, endedMsAgo uint32, slowMs uint64) *pb.SlowDisk {
		return &pb.SlowDisk{Node: node, Path: path, Periods: []*pb.SlowDisk_Period{{BeganMsAgo: endedMsAgo + 1000, EndedMsAgo: endedMsAgo, SlowUs: slowMs * 1000}}}
	}
	for name, c := range map[string]struct {
		disks []*pb.SlowDisk
		want  string
	}{
		"one is slow":        {[]*pb.SlowDisk{disk(1, "/a", 500, 100), disk(2, "/b", 500, 900)}, "/b"},
		"all are slow":       {[]*pb.SlowDisk{disk(1, "/a", 500, 800), disk(2, "/b", 500, 900)}, ""},
		"it was quick":       {[]*pb.SlowDisk{disk(2, "/b", 500, 100)}, ""},
		"it was slow before": {[]*pb.SlowDisk{disk(2, "/b", 5000, 900)}, ""},
		"of another chain":   {[]*pb.SlowDisk{disk(3, "/c", 500, 900)}, ""},
	} {
		run(t, func(t *testing.T, f *fixture) {
			f.disks = c.disks
			f.wait(fsync, waits.Cause{Kind: waits.Chunkserver, Servers: []waits.Server{{Node: 1}, {Node: 2}}}, time.Second)
			got := f.Report(calltrace.Everybody).Calls[0].Waits[0]
			if got.Disk != c.want || len(f.asked) != 2 || (got.Servers[0].Node == 2) != (c.want != "") {
				t.Errorf("%s: asked about %v, and blames %+v", name, f.asked, got)
			}
			time.Sleep(time.Minute)
			f.Control(nil)
			if asked := f.state().SlowChunkservers; len(asked) > 0 {
				t.Errorf("%s: it still asks about %v", name, asked)
			}
		})
	}
}

func TestAUserSeesOnlyItsOwnCalls(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		holder := waits.Cause{Kind: waits.Lock, Session: 3, Client: "bob's program", Process: 9}
		call := func(uid uint32, node uint64) *transport.Blocked {
			b := &transport.Blocked{Request: transport.Request{Op: fsync, Node: node, UID: uid}, Began: time.Now()}
			defer b.Waits.Begin(holder).End()
			time.Sleep(time.Second)
			return b
		}
		f.Finished(call(1002, 100), 0)
		f.Finished(call(1001, 100), 0)
		for range maxUnfinished + 1 {
			f.unfinished = append(f.unfinished, call(1002, 100))
		}
		f.unfinished = append(f.unfinished, call(1001, 101))
		own := f.Report(1001)
		if len(own.Calls) != 2 || own.Omitted != 0 || own.Calls[0].Waits[0].Kind != waits.Lock || !own.Calls[1].Unfinished {
			t.Fatalf("the user gets %+v", own)
		}
		if lock := own.Calls[0].Waits[0]; lock.Client != "" || lock.Process != 0 || strings.Contains(own.Calls[1].Path, "/") {
			t.Errorf("the user learns of others from %+v", own)
		}
		if all := f.Report(calltrace.Everybody); all.Omitted != 2 || all.Calls[1].Waits[0].Client != holder.Client {
			t.Errorf("root gets %+v, and %d omitted", all.Calls[1], all.Omitted)
		}
	})
}
