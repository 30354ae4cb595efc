package snapshot

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/tools/treesync"
	"github.com/distrifs/distrifs/proto"
)

// difference is a line of 'snapshot diff'.
type difference struct {
	Change    string `json:"change"` // a key of marks
	Path      string `json:"path"`
	From      string `json:"from,omitempty"` // the old path of what was renamed
	Directory bool   `json:"directory"`
}

var marks = map[string]string{"added": "+", "removed": "-", "modified": "M", "renamed": "R"}

func (d difference) String() string {
	name := func(path string) string {
		if d.Directory {
			path += "/"
		}
		return output.Printable(path)
	}
	if d.From != "" {
		return fmt.Sprintf("%s %s -> %s", marks[d.Change], name(d.From), name(d.Path))
	}
	return marks[d.Change] + " " + name(d.Path)
}

func diff(ctx context.Context, v *invocation) error {
	for _, name := range v.args { // to the master, an empty name would mean the empty tree
		if _, err := find(ctx, v, name); err != nil {
			return err
		}
	}
	list, err := differences(v.client.DiffSnapshots(ctx, v.at.Path, v.args[0], cli.OrDefault(v.args[1:], proto.LiveTree)[0]))
	if err != nil {
		return err
	}
	if v.asJSON {
		return output.WriteJSON(v.out, list)
	}
	return printDifferences(v.out, list)
}

func printDifferences(w io.Writer, list []difference) error {
	out := bufio.NewWriter(w)
	for _, d := range list {
		fmt.Fprintln(out, d)
	}
	return out.Flush()
}

// differences sorts a diff by path, and reports a name lost and a name gained by one file as a rename.
func differences(changes treesync.Changes) ([]difference, error) {
	list := []difference{}
	lost, gained := map[uint32][]difference{}, map[uint32][]difference{}
	for c, err := range changes {
		if err != nil {
			return nil, err
		}
		attr := cmp.Or(c.New, c.Old)
		d, file := difference{Change: "modified", Path: c.Path, Directory: attr.IsDir()}, attr.Inode.FileNumber()
		switch c.Kind {
		case client.SnapshotRemoved:
			d.Change = "removed"
			lost[file] = append(lost[file], d)
		case client.SnapshotAdded:
			d.Change = "added"
			gained[file] = append(gained[file], d)
		default:
			list = append(list, d)
		}
	}
	for file, names := range gained {
		for _, d := range names {
			old := lost[file]
			if len(old) == 0 {
				list = append(list, d)
				continue
			}
			same := slices.IndexFunc(old, func(o difference) bool { return o.Path == d.Path })
			i := max(same, 0)
			if d.Change, d.From = "renamed", old[i].Path; same < 0 {
				list = append(list, d)
			}
			lost[file] = slices.Delete(old, i, i+1)
		}
	}
	for _, names := range lost {
		list = append(list, names...)
	}
	slices.SortFunc(list, func(a, b difference) int { // of one path: renamed or removed, modified, added
		return cmp.Or(cmp.Compare(a.Path, b.Path), cmp.Compare(b.Change, a.Change))
	})
	return withoutModifiedAdditions(list), nil
}

// withoutModifiedAdditions lists a new hard link to a modified file only as added. list is sorted.
func withoutModifiedAdditions(list []difference) []difference {
	kept := list[:0]
	for i, d := range list {
		if d.Change != "modified" || i+1 == len(list) || list[i+1].Path != d.Path || list[i+1].Change != "added" {
			kept = append(kept, d)
		}
	}
	return kept
}
