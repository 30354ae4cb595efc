package inspect

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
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
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto/pb"
)

// TopCommand returns 'distrifs top'.
func TopCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "top",
		Short: "Show the load by client and operation",
		Long: `Show what the clients are doing, the busiest first. Operations are those that reach the master.
Bytes are those that programs read and write, except reads from the kernel's page cache.

On a terminal the report is refreshed until Ctrl-C. Otherwise it is printed once, or --count
times. With --json each report is one line.`,
		Example: `distrifs top
distrifs top --json --count 10`,
	}
	interval := c.Flags().Duration("interval", 2*time.Second, "time between reports")
	rounds := c.Flags().UintP("count", "n", 0, "stop after this `number` of reports; 0: never (default: 0 on a terminal, otherwise 1)")
	asJSON := output.JSONFlag(c)
	c.RunE = cli.Run(func(ctx context.Context, _ []string) error {
		if *interval < 100*time.Millisecond {
			return cli.Usagef("--interval must be at least 100ms")
		}
		live := !*asJSON && term.IsTerminal(int(os.Stdout.Fd()))
		if !live && !c.Flags().Changed("count") {
			*rounds = 1
		}
		return control.WithLeader(ctx, *master, func(conn *leader.Conn) error {
			for round := uint(1); ; round++ {
				activity, err := control.Activity(ctx, conn)
				if err == nil {
					err = showLoad(output.Stdout(ctx), activity, *asJSON, live)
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

func showLoad(w io.Writer, a *pb.ActivityReply, asJSON, live bool) error {
	if asJSON {
		report := output.Object(a.ProtoReflect())
		delete(report, "events")
		delete(report, "clocks")
		return json.NewEncoder(w).Encode(report)
	}
	var text bytes.Buffer
	printLoad(&text, a)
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

func printLoad(w *bytes.Buffer, a *pb.ActivityReply) {
	load := a.GetLoad()
	fmt.Fprintf(w, "%s  read %s, written %s, %s operations/s", time.UnixMilli(a.UnixMs).Format(time.TimeOnly),
		byteRate(load.GetReadBytes()), byteRate(load.GetWrittenBytes()), rate(load.GetOperations()))
	if load.GetP99Seconds() > 0 {
		fmt.Fprintf(w, ", median %s, p99 %s", humanize.SIWithDigits(load.MedianSeconds, 0, "s"), humanize.SIWithDigits(load.P99Seconds, 0, "s"))
	}
	fmt.Fprintf(w, "\n%s\n\n", operationsText(load, 8))
	if len(a.Sessions) == 0 {
		fmt.Fprintln(w, "no client is active")
		return
	}
	table := output.Table(w)
	fmt.Fprintln(table, "session\tops/s\tread\twritten\tclient\tmost frequent")
	for _, s := range a.Sessions {
		fmt.Fprintf(table, "%d\t%s\t%s\t%s\t%s\t%s\n", s.Session, rate(s.Load.GetOperations()),
			byteRate(s.Load.GetReadBytes()), byteRate(s.Load.GetWrittenBytes()), output.Printable(s.Client), operationsText(s.Load, 3))
	}
	_ = table.Flush() // into memory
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
