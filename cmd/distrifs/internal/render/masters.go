package render

import (
	"fmt"
	"io"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/proto/pb"
)

// Masters writes the table of masters, followed by their faults.
func Masters(w io.Writer, masters []*pb.MasterStatus) error {
	table := output.Table(w)
	fmt.Fprint(table, "master\trole\tstate\tlast seen\tlag\tversion\n")
	for _, m := range masters {
		state := "alive"
		if !m.Reachable {
			state = "UNREACHABLE"
		} else if m.Fault != "" {
			state = "FAULTY"
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t%s\n",
			output.Printable(m.Address), output.Printable(m.Role), state, output.Ago(m.LastHeardMs), output.Count(m.Lag), output.Printable(m.Version))
	}
	if err := table.Flush(); err != nil {
		return err
	}
	for _, m := range masters {
		if m.Fault != "" {
			fmt.Fprintf(w, "master %s: %s\n", output.Printable(m.Address), output.Printable(m.Fault))
		}
		if m.Reachable && m.SlowSyncMs != 0 {
			fmt.Fprintf(w, "master %s: its disk is slow, at %d ms for a sync\n", output.Printable(m.Address), m.SlowSyncMs)
		}
		if m.Role == "learner" && !m.Reachable {
			fmt.Fprintf(w, "master %s: it cannot catch up; check that it runs and that the others reach this address (--listen, --advertise)\n",
				output.Printable(m.Address))
		}
	}
	return nil
}

// mastersText sums up a group for the head of the status report.
func mastersText(masters []*pb.MasterStatus) string {
	unreachable, faulty := 0, 0
	for _, m := range masters {
		if !m.Reachable {
			unreachable++
		} else if m.Fault != "" {
			faulty++
		}
	}
	text := fmt.Sprintf("%d, %s", len(masters), output.Highlight(unreachable, "unreachable"))
	if faulty > 0 {
		text += ", " + output.Highlight(faulty, "faulty")
	}
	return text
}
