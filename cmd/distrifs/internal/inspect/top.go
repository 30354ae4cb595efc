package inspect

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/internal/rawjson"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto/pb"
)

// TopCommand returns 'distrifs top'.
func TopCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "top",
		Short: "Show the load by client, user, process or path",
		Long: `Show who loads the cluster, the busiest first, and the latency of clients, chunkservers and disks.
Mounts count the calls of programs while this command runs. Calls that the kernel answers from its
own caches do not count. For other clients, it shows the operations that reach the master.
Users, processes and paths are only for administrators.

On a terminal the report is refreshed until Ctrl-C. Otherwise it is printed once, or --count
times. With --json each report is one line.`,
		Example: `distrifs top
distrifs top --by process
distrifs top --json --count 10`,
	}
	by := c.Flags().String("by", "client", "`what` to group the calls by: client, user, process or path")
	interval := c.Flags().Duration("interval", 2*time.Second, "time between reports")
	rounds := c.Flags().UintP("count", "n", 0, "stop after this `number` of reports; 0: never (default: 0 on a terminal, otherwise 1)")
	asJSON := output.JSONFlag(c)
	c.RunE = cli.Run(func(ctx context.Context, _ []string) error {
		if *interval < 100*time.Millisecond {
			return cli.Usagef("--interval must be at least 100ms")
		}
		*by = strings.ToLower(*by)
		if _, known := pb.TopRequest_By_value[strings.ToUpper(*by)]; !known {
			return cli.Usagef("invalid --by %q: expected client, user, process or path", *by)
		}
		live := !*asJSON && term.IsTerminal(int(os.Stdout.Fd()))
		if !live && !c.Flags().Changed("count") {
			*rounds = 1
		}
		return control.WithLeader(ctx, *master, func(conn *leader.Conn) error {
			for round := uint(1); ; round++ {
				s, err := takeSample(ctx, conn, *by)
				if err == nil {
					err = showLoad(output.Stdout(ctx), s, *asJSON, live)
				}
				if ctx.Err() != nil {
					return nil
				} else if err != nil || round == *rounds {
					return err
				}
				if syncx.Sleep(ctx, *interval) != nil {
					return nil
				}
			}
		})
	})
	return c
}

// sample is one report.
type sample struct {
	by       string
	activity *pb.ActivityReply
	calls    *pb.TopReply
}

func takeSample(ctx context.Context, conn *leader.Conn, by string) (s sample, err error) {
	request := &pb.TopRequest{By: pb.TopRequest_By(pb.TopRequest_By_value[strings.ToUpper(by)])}
	s.by = by
	s.calls, err = control.Query(ctx, conn, control.QueryLimit, func(ctx context.Context) (*pb.TopReply, error) {
		return pb.NewDiagnosisClient(conn).Top(ctx, request)
	})
	if err == nil {
		s.activity, err = control.Activity(ctx, conn)
	}
	return s, err
}

func showLoad(w io.Writer, s sample, asJSON, live bool) error {
	if asJSON {
		report := output.Object(s.activity.ProtoReflect())
		maps.Copy(report, output.Object(s.calls.ProtoReflect()))
		report["by"] = s.by
		delete(report, "events")
		delete(report, "clocks")
		return rawjson.Write(w, report)
	}
	var text bytes.Buffer
	printLoad(&text, s)
	report := text.String()
	if width, height, err := term.GetSize(int(os.Stdout.Fd())); live && err == nil && height > 1 {
		report = "\x1b[H\x1b[2J" + crop(report, width, height-1)
	}
	_, err := io.WriteString(w, report)
	return err
}

func crop(text string, width, height int) string {
	lines := strings.Split(text, "\n")
	lines = lines[:min(len(lines), height)]
	for i, line := range lines {
		lines[i] = fmt.Sprintf("%.*s", width, line)
	}
	return strings.Join(lines, "\n") + "\n"
}

func printLoad(w *bytes.Buffer, s sample) {
	a, load := s.activity, s.activity.GetLoad()
	fmt.Fprintf(w, "%s  read %s, written %s, %s operations/s", time.UnixMilli(a.UnixMs).Format(time.TimeOnly),
		byteRate(load.GetReadBytes()), byteRate(load.GetWrittenBytes()), rate(load.GetOperations()))
	if load.GetP99Seconds() > 0 {
		fmt.Fprintf(w, ", median %s, p99 %s", humanize.SIWithDigits(load.MedianSeconds, 0, "s"), humanize.SIWithDigits(load.P99Seconds, 0, "s"))
	}
	fmt.Fprintf(w, "\n%s\n\n", operationsText(load, 8))
	for _, r := range s.calls.Silent[:min(len(s.calls.Silent), listedStorage)] {
		fmt.Fprintf(w, "session %d (%s) does not report its calls; it may be stopped or cut off\n", r.Session, output.Printable(r.Client))
	}
	if s.by != "client" {
		printCallers(w, s.by, s.calls.Rows)
		return
	}
	printStorage(w, a.Chunkservers)
	printClients(w, a.Sessions, s.calls.Rows)
}

func operationsText(load *pb.Load, most int) string {
	var parts []string
	for _, op := range load.GetByOperation() {
		parts = append(parts, output.Printable(op.Name)+" "+rate(op.Rate))
	}
	return strings.Join(parts[:min(len(parts), most)], ", ")
}

func rate(perSecond float64) string {
	if perSecond < 10 {
		return humanize.Ftoa(math.Round(perSecond*10) / 10)
	}
	return output.Count(uint64(math.Round(perSecond)))
}

func byteRate(perSecond float64) string { return humanize.IBytes(uint64(perSecond)) + "/s" }
