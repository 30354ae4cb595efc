package trash

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/confirm"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/internal/undelete"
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
	for _, at := range v.operands {
		if err := remote.RefuseFollowing(ctx, v.client, at); err != nil {
			return err
		}
	}
	progress := output.NewProgress(false)
	missing, notes, planned := []omission{}, []omission{}, []row{}
	opts := undelete.Options{
		At: v.at, To: v.to,
		Progress: func(restored, total uint64) {
			progress.Show(fmt.Sprintf("restored %s of %s", output.Count(restored), output.Counted(total, "name")))
		},
		Confirm: func(entries []*pb.TrashEntry) bool { return v.yes || askToMerge(ctx, v.path.Master, entries) },
		Omitted: func(o undelete.Omission) {
			if o.Missing {
				missing = append(missing, omission{o.Path, o.Reason})
			} else {
				notes = append(notes, omission{o.Path, o.Reason})
			}
		},
	}
	if v.dryRun {
		opts.Progress = nil
		opts.Confirm = func([]*pb.TrashEntry) bool {
			if !v.yes {
				notes = append(notes, omission{v.path.Path, "it has files, so the restore would ask first, and without a terminal need --yes"})
			}
			return true
		}
		opts.Preview = func(e *pb.TrashEntry, to string) {
			planned = append(planned, rowOf(e))
			planned[len(planned)-1].Path = to
		}
	}
	done, err := v.restoreTrash(ctx, opts)
	progress.End()
	printOmissions("note", notes)
	printOmissions("missing", missing)
	if done.Names == 0 {
		return err
	}
	text, object := "restored ", map[string]any{"restored": done.Names, "left": done.Left, "missing": missing, "notes": notes}
	if v.dryRun {
		text, object["dry_run"], object["entries"] = "would restore ", true, planned
		if !v.asJSON {
			if err := printRows(v.out, planned); err != nil {
				return err
			}
		}
	}
	text += output.Counted(done.Names, "name")
	if err != nil {
		text += ", but not everything"
	}
	if done.Left > 0 && !v.dryRun {
		text += fmt.Sprintf("; the trash still has %s from there: see 'distrifs trash list'", output.Count(done.Left))
	}
	return errors.Join(err, v.report(text, object))
}

func (v *invocation) restoreTrash(ctx context.Context, opts undelete.Options) (undelete.Restored, error) {
	if v.mount != nil {
		return undelete.Restore(ctx, v.mount, v.path.Path, opts)
	}
	done, err := v.client.RestoreTrash(ctx, v.path.Path, client.RestoreOptions{
		At: opts.At, To: opts.To, Progress: opts.Progress, Confirm: opts.Confirm, Preview: opts.Preview,
		Omitted: func(o client.Omission) { opts.Omitted(undelete.Omission(o)) },
	})
	return undelete.Restored(done), err
}

func printRows(w io.Writer, rows []row) error {
	out := bufio.NewWriter(w)
	table := table{out: out}
	for _, r := range rows {
		_ = table.add(r) // Flush reports it
	}
	return out.Flush()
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
func askToMerge(ctx context.Context, masters string, entries []*pb.TrashEntry) bool {
	rows := make([]row, len(entries))
	for i, e := range entries {
		rows[i] = rowOf(e)
	}
	return printRows(os.Stderr, rows) == nil &&
		confirm.Ask(ctx, masters, fmt.Sprintf("Restore %s beside the files that are there now", output.Counted(uint64(len(entries)), "name")))
}
