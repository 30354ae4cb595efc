package inspect

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// HealthCommand returns 'distrifs health'.
func HealthCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "health",
		Short: "Say whether the data is safe, and what to do if not",
		Long: `Judge the state of a cluster, and print each problem with its remedy. The exit status is

  0  nothing is wrong
  1  warning: the cluster works, with less redundancy or margin
  2  critical: data is unavailable, writes fail, or the state could not be read`,
		Example: `distrifs health
distrifs health --json`,
	}
	cli.MarkAsCheck(c)
	asJSON := output.JSONFlag(c)
	c.RunE = cli.Run(func(ctx context.Context, _ []string) error {
		var v diagnosis.Verdict
		err := control.WithLeader(ctx, *master, func(conn *leader.Conn) error {
			status, err := settledStatus(ctx, func() (*pb.StatusReply, error) { return control.Status(ctx, conn) })
			if err == nil {
				v = diagnosis.Of(status, time.Now())
			}
			return err
		})
		if ctx.Err() != nil || cli.IsUsage(err) {
			return err
		} else if err != nil {
			v = unreadable(err)
		}
		return printVerdict(os.Stdout, v, *asJSON)
	})
	return c
}

// settleLimit is how long a new leader may take to hear from the chunkservers before that is
// reported. Those that run usually need milliseconds.
const settleLimit = 3 * time.Second

func settledStatus(ctx context.Context, ask func() (*pb.StatusReply, error)) (*pb.StatusReply, error) {
	ctx, cancel := context.WithTimeout(ctx, settleLimit)
	defer cancel()
	for delays := backoff.Reconnect.Start(); ; {
		if status, err := ask(); err != nil || !diagnosis.Settling(status) || delays.Wait(ctx) != nil {
			return status, err
		}
	}
}

// unreadable is the verdict on a cluster whose status could not be read.
func unreadable(err error) diagnosis.Verdict {
	reason := cli.OneLine(err.Error())
	if kind := proto.KindOf(err); kind == proto.Unavailable || kind == proto.Timeout {
		return diagnosis.NoLeader(reason)
	}
	return diagnosis.Verdict{Severity: diagnosis.Critical, Headline: "The state of the cluster is unknown.", Problems: []diagnosis.Problem{{
		Code: "no_status", Severity: diagnosis.Critical, Summary: reason,
		Remedy: "Check --master. A secure cluster needs an administrator's credentials.",
	}}}
}

// printVerdict returns the exit status that goes with the verdict.
func printVerdict(w io.Writer, v diagnosis.Verdict, asJSON bool) (err error) {
	if asJSON {
		err = output.WriteJSON(w, v)
	} else {
		var text strings.Builder
		fmt.Fprintf(&text, "%s: %s\n", strings.ToUpper(v.Severity.String()), v.Headline)
		for _, p := range v.Problems {
			fmt.Fprintf(&text, "%-9s %s\n", p.Severity, output.Printable(p.Summary))
			if p.Remedy != "" {
				fmt.Fprintf(&text, "%9s %s\n", "->", printable.Escape(p.Remedy))
			}
		}
		_, err = io.WriteString(w, text.String())
	}
	if err == nil && v.Severity != diagnosis.OK {
		return cli.ExitStatus(v.Severity)
	}
	return err
}
