package inspect

import (
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/calltrace"
	"github.com/distrifs/distrifs/internal/waits"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestTraceAndTopEscapeNamesOnce(t *testing.T) {
	for name, escaped := range map[string]string{"x\x1b\ny": `x\x1b\ny`, "x\u202ey": `x\u202ey`, "x\xff\ny": `x\xff\ny`} {
		name = waits.Text(name, waits.MaxPath)
		var out strings.Builder
		wait := calltrace.Wait{Cause: waits.Cause{Kind: waits.Recall, Client: name}}
		printCalls(&out, calltrace.Report{Calls: []calltrace.Call{{Path: name, PID: 1, Process: name, Waits: []calltrace.Wait{wait}}}}, 0, 0, time.Now())
		for _, by := range []string{"path", "process"} {
			printCallers(&out, by, []*pb.TopRow{{Path: name, Process: &pb.CallingProcess{Pid: 1, Name: name}}})
		}
		if strings.Count(out.String(), escaped) != 5 {
			t.Errorf("want %s five times in:\n%s", escaped, &out)
		}
	}
}

func TestAnEmptyTraceNamesItsFilter(t *testing.T) {
	var out strings.Builder
	printCalls(&out, calltrace.Report{}, time.Second, 7, time.Now())
	if want := "no call of process 7 has taken 1s or more\n"; out.String() != want {
		t.Errorf("got %q, want %q", &out, want)
	}
}
