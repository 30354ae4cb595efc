package fusefs

import (
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/fusefs/internal/transport"
)

func TestWhichStalledRequestsEnd(t *testing.T) {
	const thread, process = 7, 5
	const wait, cancel, dismiss = transport.Wait, transport.Cancel, transport.Dismiss
	const unseen, living, killed, exiting, gone = procfs.Unseen, procfs.Living, procfs.Killed, procfs.Exiting, procfs.Gone
	type fates []procfs.Fate
	for name, c := range map[string]struct {
		kind     transport.Kind
		thread   fates // at each sweep
		process  procfs.Fate
		waited   time.Duration
		noLeases bool
		want     transport.Verdict // at the last
	}{
		"a close":                        {transport.Flush, fates{living}, living, time.Hour, false, wait},
		"a killed unlock":                {transport.Unlock, fates{killed}, killed, 0, false, dismiss},
		"a slow exit":                    {transport.Flush, fates{exiting}, exiting, time.Second, false, wait},
		"an exit in an outage":           {transport.Flush, fates{exiting}, exiting, exitPatience, false, dismiss},
		"an exit without leases":         {transport.Flush, fates{exiting}, exiting, exitPatience, true, wait},
		"read-ahead for nobody":          {transport.PageRead, fates{living, gone}, gone, 0, false, cancel},
		"a page for a hidden caller":     {transport.PageRead, fates{unseen}, unseen, time.Hour, false, wait},
		"I/O that outlives its thread":   {transport.Transfer, fates{living, exiting, gone}, living, 0, false, wait},
		"I/O that holds up an exit":      {transport.Transfer, fates{living, gone}, exiting, 0, false, cancel},
		"I/O of a loop device's kworker": {transport.Transfer, fates{unseen, gone}, gone, 0, false, wait},
		"mapped stores":                  {transport.WriteBack, fates{gone}, gone, time.Hour, false, wait},
	} {
		j := newStallJudge(&Options{NoLeases: c.noLeases})
		j.now = func() time.Time { return time.Time{}.Add(c.waited) }
		j.processOf = func(uint32) procfs.Process { return procfs.Process{PID: process} }
		b := &transport.Blocked{Request: transport.Request{Thread: thread}, Kind: c.kind}
		for k, fate := range c.thread {
			j.fateOf = func(id uint32) procfs.Fate { return map[uint32]procfs.Fate{thread: fate, process: c.process}[id] }
			if got := j.judge(b, 1); k == len(c.thread)-1 && got != c.want || k < len(c.thread)-1 && got != wait {
				t.Errorf("%s: verdict %d at sweep %d", name, got, k)
			}
		}
	}
}

// A read of one page may be the program's own, which would get the error.
func TestAFullQueueShedsOnlyReadAhead(t *testing.T) {
	j := newStallJudge(&Options{MemoryLimit: 256 << 20})
	verdict := func(pages, blocked int) transport.Verdict {
		return j.judge(&transport.Blocked{Kind: transport.PageRead, Size: pages * os.Getpagesize()}, blocked)
	}
	if verdict(2, minBackground) != transport.Cancel || verdict(1, minBackground) != transport.Wait || verdict(2, minBackground-1) != transport.Wait {
		t.Error("wrong verdict")
	}
}

func TestALongWaitIsLoggedOnce(t *testing.T) {
	const opSetLkw, opWrite = 33, 16
	var out strings.Builder
	j := newStallJudge(&Options{Logger: slog.New(slog.NewTextHandler(&out, nil))})
	for _, c := range []struct {
		op     transport.Op
		waited time.Duration
		lines  int
	}{{opWrite, time.Second, 0}, {opSetLkw, time.Hour, 0}, {opWrite, longWait, 1}, {opWrite, longWait, 1}} {
		began := time.Now()
		j.now = func() time.Time { return began.Add(c.waited) }
		j.judge(&transport.Blocked{Request: transport.Request{Op: c.op}, Began: began}, 1)
		if strings.Count(out.String(), "distrifs health") != c.lines {
			t.Fatalf("%v after %v: %s", c.op, c.waited, &out)
		}
	}
}
