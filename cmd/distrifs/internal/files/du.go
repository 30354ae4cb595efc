package files

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"strconv"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/tools/treelist"
	"github.com/distrifs/distrifs/proto"
)

// usage is what a tree holds, before replication.
type usage struct {
	Path          string `json:"path"`
	Bytes         uint64 `json:"bytes"`          // allocated
	ApparentBytes uint64 `json:"apparent_bytes"` // with holes
	Files         uint64 `json:"files"`          // everything but directories
	Directories   uint64 `json:"directories"`
}

// usageWalk is one run of du.
type usageWalk struct {
	depth                        int // the deepest level to print; negative: all
	all, apparent, exact, asJSON bool
	out                          *bufio.Writer
	tree                         *treelist.Lister       // of the current operand
	linked                       map[proto.InodeID]bool // hard links seen below the current operand
	rows                         []usage                // for JSON
	failures                     failures
}

// DuCommand returns 'distrifs du'.
func DuCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "du [PATH...]",
		Short: "Show how much space directories take",
		Args:  cli.Args(0, -1),
		Long: `Show the space and the number of files below each directory, like du -h. Sizes are before
replication, and without holes. A file with several names counts once for each PATH, and
reflinked copies count in full. The default PATH is :/.

With -s or -d, the total of a volume, such as :/, comes from the master's counters at once.
They lack up to 5 seconds of writes to files that are still open.`,
		Example: `distrifs du -d 1
distrifs du -s :/home :/projects`,
	}
	w := &usageWalk{}
	flags := c.Flags()
	summarize := flags.BoolP("summarize", "s", false, "print only a total for each PATH")
	flags.IntVarP(&w.depth, "max-depth", "d", -1, "print only this many `levels` below each PATH; -1: all")
	flags.BoolVarP(&w.all, "all", "a", false, "print files too")
	flags.BoolVar(&w.apparent, "apparent-size", false, "print file sizes, holes included")
	bytes := flags.BoolP("bytes", "b", false, "print apparent sizes in bytes")
	flags.BoolP("human-readable", "h", false, "accepted for compatibility with du; this is the default")
	asJSON := output.JSONFlag(c)
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		args = cli.OrDefault(args, ":/")
		if *summarize {
			w.depth = 0
		}
		w.out, w.asJSON, w.exact, w.apparent = bufio.NewWriter(output.Stdout(ctx)), *asJSON, *bytes, w.apparent || *bytes
		err := remote.Each(ctx, "du", args, *master, remote.Inspect, func(c *client.Client, at remote.Location) error {
			stat := c.Lstat
			if at.IsDir {
				stat = c.Stat
			}
			attr, err := stat(ctx, at.Path)
			if err != nil {
				return err
			}
			w.tree, w.linked, w.failures = treelist.New(c), map[proto.InodeID]bool{}, failures{}
			_, err = w.visit(ctx, c, remote.DisplayPath(at.Path), attr, 0, 0)
			return cmp.Or(err, w.out.Flush(), w.failures.err())
		})
		return output.FinishJSON(output.Stdout(ctx), w.asJSON, w.rows, err)
	})
	return c
}

// volumeUsage returns the master's counters if a directory is the root of a volume. After any error
// the caller walks the tree, which reports what is wrong.
func volumeUsage(ctx context.Context, c *client.Client, name string) (usage, bool) {
	reply, err := c.Volume(ctx, name)
	if err != nil || !reply.IsRoot {
		return usage{}, false
	}
	v := reply.Volume
	return usage{Path: name, Bytes: v.Bytes, ApparentBytes: v.ApparentBytes, Files: v.Files, Directories: v.Directories}, true
}

// visit sums up a tree in the volume outer. It continues after a directory that it cannot read.
func (w *usageWalk) visit(ctx context.Context, c *client.Client, name string, attr client.Attr, outer uint32, level int) (usage, error) {
	sum := usage{Path: name, Bytes: attr.Blocks * 512, ApparentBytes: attr.Size, Files: 1}
	if attr.IsDir() {
		sum = usage{Path: name, Directories: 1}
		if w.depth >= 0 && level >= w.depth && (level == 0 || attr.Volume != outer) {
			if counted, ok := volumeUsage(ctx, c, name); ok && level == w.depth {
				return counted, w.print(counted)
			} else if ok {
				return counted, nil
			}
		}
		entries, err := w.tree.List(ctx, name, &attr)
		if ctx.Err() != nil {
			return sum, context.Cause(ctx)
		} else if err != nil {
			w.failures.add(err)
		}
		for _, entry := range entries {
			part, err := w.visit(ctx, c, remote.Join(name, entry.Name), *entry.Attr, attr.Volume, level+1)
			if err != nil {
				return sum, err
			}
			sum.Bytes += part.Bytes
			sum.ApparentBytes += part.ApparentBytes
			sum.Files += part.Files
			sum.Directories += part.Directories
		}
	} else if w.linked[attr.Inode] {
		return usage{}, nil
	} else if attr.Nlink > 1 {
		w.linked[attr.Inode] = true
	}
	if level == 1 && attr.IsDir() && w.depth != 0 { // the next such line may take long
		return sum, cmp.Or(w.print(sum), w.out.Flush())
	}
	if level == 0 || (attr.IsDir() || w.all) && (w.depth < 0 || level <= w.depth) {
		return sum, w.print(sum)
	}
	return sum, nil
}

func (w *usageWalk) print(u usage) error {
	if w.asJSON {
		w.rows = append(w.rows, u)
		return nil
	}
	bytes := u.Bytes
	if w.apparent {
		bytes = u.ApparentBytes
	}
	size := fmt.Sprintf("%9s", humanize.IBytes(bytes))
	if w.exact {
		size = strconv.FormatUint(bytes, 10)
	}
	_, err := fmt.Fprintf(w.out, "%s\t%15s\t%s\n", size, output.Counted(u.Files, "file"), output.Printable(u.Path))
	return err
}
