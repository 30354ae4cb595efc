package trash

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/proto/pb"
)

// maxOmissions bounds the lines about each kind of omission. JSON has all of them.
const maxOmissions = 20

// omission is a client.Omission in JSON.
type omission struct {
	Path   string `json:"path"`
	Reason string `json:"reason"`
}

func restore(ctx context.Context, v *invocation) error {
	progress := output.NewProgress(false)
	missing, notes := []omission{}, []omission{}
	done, err := v.client.RestoreTrash(ctx, v.path.Path, client.RestoreOptions{
		At: v.at, To: v.to,
		Progress: func(restored, total uint64) {
			progress.Show(fmt.Sprintf("restored %s of %s", output.Count(restored), output.Counted(total, "name")))
		},
		Confirm: func(entries []*pb.TrashEntry) bool { return v.yes || confirm(ctx, entries) },
		Omitted: func(o client.Omission) {
			if o.Missing {
				missing = append(missing, omission{o.Path, o.Reason})
			} else {
				notes = append(notes, omission{o.Path, o.Reason})
			}
		},
	})
	progress.End()
	printOmissions("note", notes)
	printOmissions("missing", missing)
	if done.Names == 0 {
		return err
	}
	text := "restored " + output.Counted(done.Names, "name")
	if err != nil {
		text += ", but not everything"
	}
	if done.Left > 0 {
		text += fmt.Sprintf("; the trash still has %s from there: see 'distrifs trash list'", output.Count(done.Left))
	}
	return errors.Join(err, v.report(text, map[string]any{"restored": done.Names, "left": done.Left, "missing": missing, "notes": notes}))
}

func printOmissions(kind string, list []omission) {
	for _, o := range list[:min(len(list), maxOmissions)] {
		fmt.Fprintf(os.Stderr, "%s: %s: %s\n", kind, output.Printable(o.Path), o.Reason)
	}
	if len(list) > maxOmissions {
		fmt.Fprintf(os.Stderr, "%s: and %s more\n", kind, output.Count(uint64(len(list)-maxOmissions)))
	}
}

// confirm lists what a restore would put beside existing files, and on a terminal asks about it.
func confirm(ctx context.Context, entries []*pb.TrashEntry) bool {
	out := bufio.NewWriter(os.Stderr)
	table := table{out: out, users: output.UserNames{}}
	for _, e := range entries {
		_ = table.add(rowOf(e)) // Flush reports it
	}
	if out.Flush() != nil || !term.IsTerminal(int(os.Stdin.Fd())) || !term.IsTerminal(int(os.Stderr.Fd())) {
		return false
	}
	fmt.Fprintf(os.Stderr, "Restore %s beside the files that are there now? [y/N] ", output.Counted(uint64(len(entries)), "name"))
	return readYes(ctx, os.Stdin)
}

func readYes(ctx context.Context, input io.Reader) bool {
	answer := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(input).ReadString('\n')
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case text := <-answer:
		return text == "y" || text == "yes"
	case <-ctx.Done():
		return false
	}
}
