package inquiry

import (
	"context"
	"fmt"
	"io"
	"math"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto/pb"
)

// LocksCommand returns 'distrifs locks'.
func LocksCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "locks [PATH]",
		Short: "Show who holds file locks, and who waits for them",
		Args:  cli.Args(0, 1),
		Long: `Show the holders and waiters of the fcntl and flock locks on a file, below a directory, or in the
whole cluster. A file's holders come first, and then its waiters in the order of their arrival.

The age is that of the wait, or the time since the process has had locks on the file. A process
that has exited left its lock to another that inherited the open file. To free the locks of a
client that is stuck, give its session to 'distrifs sessions end'.`,
		Example: `distrifs locks
distrifs locks :/jobs/nightly.lock`,
	}
	asJSON := output.JSONFlag(c)
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		return withCluster(ctx, "locks", args, *master, func(ctx context.Context, conn *leader.Conn, below *pb.Subtree) error {
			all := &pb.ListLocksReply{}
			err := receive(ctx, conn, func() (grpc.ServerStreamingClient[pb.ListLocksReply], error) {
				return pb.NewInquiriesClient(conn).ListLocks(ctx, &pb.ListLocksRequest{Below: below})
			}, func(r *pb.ListLocksReply) error {
				all.Locks, all.Unanswered, all.Omitted = append(all.Locks, r.Locks...), append(all.Unanswered, r.Unanswered...), all.Omitted+r.Omitted
				return nil
			})
			switch {
			case err != nil:
				return err
			case *asJSON:
				return output.WriteJSON(os.Stdout, locksJSON(all))
			}
			return printLocks(os.Stdout, os.Stderr, all)
		})
	})
	return c
}

// lockRow is a lock as it is printed.
type lockRow struct {
	Path          string  `json:"path"`
	Inode         uint64  `json:"inode"`
	State         string  `json:"state"`
	Type          string  `json:"type"`
	Mode          string  `json:"mode"`
	Start         uint64  `json:"start"`
	End           *uint64 `json:"end"` // the last byte; nil: any end of the file
	Session       uint64  `json:"session"`
	Client        string  `json:"client"`
	Host          string  `json:"host"`
	PID           uint32  `json:"pid"`
	Process       string  `json:"process"`
	ProcessExited bool    `json:"process_exited"`
	AgeSeconds    float64 `json:"age_seconds"`
	Delegated     bool    `json:"delegated"`
}

func rowOf(l *pb.ListedLock) lockRow {
	host, _, _ := strings.Cut(l.Client, " ") // mounts, commands and the SDK's default name begin with it
	row := lockRow{
		Path: string(l.Path), Inode: l.Lock.GetInode(), State: "held", Type: "fcntl", Mode: "shared", Start: l.Lock.GetStart(),
		Session: l.Session, Client: l.Client, Host: strings.TrimSuffix(host, ":"), Delegated: l.Delegated,
		PID: l.Lock.GetProcess(), Process: l.ProcessName, ProcessExited: l.ProcessExited, AgeSeconds: float64(l.AgeMs) / 1000,
	}
	if l.Waiting {
		row.State = "waiting"
	}
	if l.Lock.GetFlock() {
		row.Type = "flock"
	}
	if l.Lock.GetMode() == pb.LockMode_LOCK_EXCLUSIVE {
		row.Mode = "exclusive"
	}
	if end := l.Lock.GetEnd(); end < math.MaxInt64 {
		row.End = &end
	}
	return row
}

func locksJSON(all *pb.ListLocksReply) map[string]any {
	rows, unanswered := []lockRow{}, []map[string]any{}
	for _, l := range all.Locks {
		rows = append(rows, rowOf(l))
	}
	for _, s := range all.Unanswered {
		unanswered = append(unanswered, map[string]any{"session": s.Session, "client": s.Client})
	}
	return map[string]any{"locks": rows, "omitted": all.Omitted, "unanswered": unanswered}
}

func (r lockRow) process() string {
	switch {
	case r.PID == 0:
		return "-"
	case r.ProcessExited:
		return fmt.Sprintf("%d (exited)", r.PID)
	case r.Process == "":
		return fmt.Sprint(r.PID)
	}
	return fmt.Sprintf("%d %s", r.PID, output.Printable(r.Process))
}

func printLocks(w, warnings io.Writer, all *pb.ListLocksReply) error {
	table := output.Table(w)
	if len(all.Locks) == 0 {
		fmt.Fprintln(table, "no locks")
	} else {
		fmt.Fprintln(table, "path\tstate\ttype\tmode\trange\tsession\thost\tprocess\tage")
	}
	for _, l := range all.Locks {
		r := rowOf(l)
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t%d\t%s\t%s\t%v\n", displayName(r.Path, r.Inode), r.State, r.Type, r.Mode, diagnosis.LockRange(l.Lock),
			r.Session, output.Printable(r.Host), r.process(), (time.Duration(l.AgeMs) * time.Millisecond).Round(time.Second))
	}
	err := table.Flush()
	if all.Omitted > 0 {
		fmt.Fprintf(warnings, "warning: %s more are not shown; give a path\n", output.Count(all.Omitted))
	}
	for _, s := range all.Unanswered {
		fmt.Fprintf(warnings, "warning: session %d (%s) does not answer; it may hold more locks\n", s.Session, output.Printable(s.Client))
	}
	return err
}

func displayName(path string, inode uint64) string {
	switch {
	case path != "":
		return output.Printable(path)
	case inode != 0:
		return fmt.Sprintf("(no name, inode %d)", inode)
	}
	return "(no name)"
}
