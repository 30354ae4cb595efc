package inspect

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/calltrace"
	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/internal/waits"
)

// TraceCommand returns 'distrifs trace'.
func TraceCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "trace MOUNT",
		Short: "Show a mount's slow and unfinished calls, and what they waited for",
		Long: `Show the last slow calls of a mount on this machine, and those that have not finished. Each line
says what the call waited for: the master, a recall from another client, a chunkserver or disk,
a lock, the write buffer or a limit.

The mount always keeps its last calls of 1ms or more, so this also explains a stall that is over.
It works while the mount is stuck, and needs no master. Root and the mount's owner see all calls,
and other users their own.`,
		Example: `distrifs trace /mnt/distrifs
distrifs trace /mnt/distrifs --slower 1s --pid 4711`,
		Args: cli.Args(1, 1),
	}
	slower := c.Flags().Duration("slower", 10*time.Millisecond, "show only calls that took at least this long")
	pid := c.Flags().Uint32("pid", 0, "show only the calls of the process or thread with this `number`")
	asJSON := output.JSONFlag(c)
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		switch {
		case *slower < 0:
			return cli.Usagef("--slower must not be negative")
		case *pid == 0 && c.Flags().Changed("pid"):
			return cli.Usagef("--pid must be a process number above 0")
		case runtime.GOOS != "linux":
			return fmt.Errorf("trace needs Linux; run it on the machine of the mount")
		}
		m, err := findMount(args[0])
		if err != nil {
			return err
		}
		report, err := calltrace.Fetch(ctx, m)
		if err != nil {
			return err
		}
		report.Calls = slices.DeleteFunc(append([]calltrace.Call{}, report.Calls...), func(call calltrace.Call) bool {
			return call.Seconds < slower.Seconds() || *pid != 0 && call.PID != *pid && call.Thread != *pid
		})
		if *asJSON {
			return output.WriteJSON(output.Stdout(ctx), report)
		}
		var text bytes.Buffer
		printCalls(&text, report, *slower, *pid, time.Now())
		_, err = text.WriteTo(output.Stdout(ctx))
		return err
	})
	return c
}

// maxLinks is the kernel's limit on symlinks in a path.
const maxLinks = 40

// findMount returns the FUSE mount that a path lies in. It looks at nothing inside one, because that
// would wait for a mount that is stuck.
func findMount(given string) (mounts.Mount, error) {
	table, err := mounts.Read()
	if err != nil {
		return mounts.Mount{}, err
	}
	path := given
	if !filepath.IsAbs(path) {
		dir, err := syscall.Getwd() // os.Getwd would stat it
		if err != nil {
			return mounts.Mount{}, fmt.Errorf("find the working directory: %w", err)
		}
		path = dir + "/" + path
	}
	at, names := "/", strings.Split(path, "/")
	for links := 0; len(names) > 0 && links <= maxLinks; {
		next := filepath.Join(at, names[0])
		if names = names[1:]; isFUSE(table.Containing(next)) {
			at = next
		} else if target, err := os.Readlink(next); err != nil {
			at = next
		} else if links, names = links+1, append(strings.Split(target, "/"), names...); filepath.IsAbs(target) {
			at = "/"
		}
	}
	if m := table.Containing(at); isFUSE(m) && given != "" {
		return m, nil
	}
	return mounts.Mount{}, fmt.Errorf("%q is not in a DistriFS mount on this machine; 'findmnt -t fuse.distrifs' lists them", given)
}

func isFUSE(m mounts.Mount) bool { return strings.HasPrefix(m.Type, "fuse.") } // the subtype is an option

func printCalls(w io.Writer, report calltrace.Report, slower time.Duration, pid uint32, now time.Time) {
	if len(report.Calls) == 0 {
		whose := ""
		if pid != 0 {
			whose = fmt.Sprint(" of process ", pid)
		}
		fmt.Fprintf(w, "no call%s has taken %v or more\n", whose, slower)
		return
	}
	// The unfinished calls come last, where a long list ends on the screen.
	slices.SortStableFunc(report.Calls, func(a, b calltrace.Call) int {
		return cmp.Compare(map[bool]int{true: 1}[a.Unfinished], map[bool]int{true: 1}[b.Unfinished])
	})
	table := output.Table(w)
	fmt.Fprintln(table, "began\ttook\tprocess\tcall\twaited for")
	for _, call := range report.Calls {
		layout, took := time.TimeOnly, seconds(call.Seconds)
		if now.Sub(call.Began) > 12*time.Hour {
			layout = time.DateTime
		}
		if call.Unfinished {
			took += ", unfinished"
		} else if call.Error != "" {
			took += ", " + output.Printable(call.Error)
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%s %s\t%s\n", call.Began.Local().Format(layout), took, processText(call.Process, call.PID),
			output.Printable(call.Operation), output.Printable(call.Path), printable.Escape(waitsText(call)))
	}
	_ = table.Flush() // into memory
	if report.Omitted > 0 {
		fmt.Fprintf(w, "%s more recent unfinished calls are not listed\n", output.Count(uint64(report.Omitted)))
	}
}

func processText(name string, pid uint32) string {
	if pid == 0 {
		return "-"
	}
	return fmt.Sprintf("%s[%d]", output.Printable(name), pid)
}

// waitsText leaves out the causes of less than a tenth of the time.
func waitsText(call calltrace.Call) string {
	var parts []string
	for i, w := range call.Waits {
		switch {
		case w.Seconds >= call.Seconds*0.9:
			return causeText(w.Cause)
		case i == 0 || w.Seconds >= call.Seconds/10:
			parts = append(parts, causeText(w.Cause)+" for "+seconds(w.Seconds))
		}
	}
	return strings.Join(parts, "; ")
}

func causeText(c waits.Cause) string {
	holder := fmt.Sprint("session ", c.Session)
	if c.Client != "" {
		holder += " (" + c.Client + ")"
	}
	switch c.Kind {
	case waits.Master:
		return "the master"
	case waits.Recall:
		return "a recall from " + holder
	case waits.Chunkserver:
		return serversText(c)
	case waits.WriteBuffer:
		if len(c.Servers) == 0 {
			return "the write buffer"
		}
		return "the write buffer, behind " + serversText(c)
	case waits.Lock:
		if c.Session == 0 {
			return "a lock"
		} else if c.Process == 0 {
			return "a lock held by " + holder
		}
		return fmt.Sprintf("a lock held by process %d of %s", c.Process, holder)
	case waits.Limit:
		return "the " + c.Limit + " limit"
	case waits.LeaseReturn:
		return "this mount to return a lease"
	case waits.AnotherCall:
		return "another call on the file"
	case waits.Unattributed:
		return "the mount itself"
	}
	return string(c.Kind) // of a later release
}

func serversText(c waits.Cause) string {
	var names []string
	for _, s := range c.Servers {
		names = append(names, fmt.Sprintf("%d (%s)", s.Node, cmp.Or(s.Address, "down")))
	}
	switch {
	case c.Disk != "":
		return "disk " + c.Disk + " of chunkserver " + strings.Join(names, ", ")
	case len(names) == 1:
		return "chunkserver " + names[0]
	}
	return strings.TrimSpace("chunkservers " + strings.Join(names, ", "))
}

// seconds formats a latency with about three digits.
func seconds(s float64) string {
	switch {
	case s <= 0:
		return "-"
	case s < 1e-3:
		return fmt.Sprintf("%.0f µs", s*1e6)
	case s < 0.01:
		return fmt.Sprintf("%.1f ms", s*1e3)
	case s < 1:
		return fmt.Sprintf("%.0f ms", s*1e3)
	}
	return fmt.Sprintf("%.1f s", s)
}
