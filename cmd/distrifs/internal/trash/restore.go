package trash

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/confirm"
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
		Confirm: func(entries []*pb.TrashEntry) bool { return v.yes || askToMerge(ctx, entries) },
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

// askToMerge lists what a restore would put beside existing files, and on a terminal asks about it.
func askToMerge(ctx context.Context, entries []*pb.TrashEntry) bool {
	out := bufio.NewWriter(os.Stderr)
	table := table{out: out, users: output.UserNames{}}
	for _, e := range entries {
		_ = table.add(rowOf(e)) // Flush reports it
	}
	return out.Flush() == nil &&
		confirm.Ask(ctx, fmt.Sprintf("Restore %s beside the files that are there now?", output.Counted(uint64(len(entries)), "name")))
}
