package fsck

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/confirm"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto/pb"
)

// stallLimit is how long to wait for a repair that makes no progress.
const stallLimit = 30 * time.Second

// Command returns 'distrifs fsck'.
func Command(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "fsck",
		Short: "Check a cluster for lost or damaged data",
		Long: `Check the namespace against the chunk table, and the chunk table against the chunkservers'
reports, and the space that 'distrifs space' counts against the replicas' files. The
cluster stays online. Each problem is printed on one line with the file, the
kind (lost, diverged, under-replicated, misplaced, stale, orphaned or damaged) and the
remedy, including any data that the remedy would lose. The exit status is 0 if there are
no problems, otherwise 1.

By default fsck does not read file contents. Checksum errors are detected on reads and by
the background scrub; 'distrifs status --disks' shows its progress.

--repair applies the repairs that cannot lose data, waits for them and checks again.

--reload also loads a copy of the metadata, as a start of the master does, which checks every
reference in it. That doubles the master's memory for a while.

--compare first reads all replicas of every chunk and compares them with each other, as the
scrub does once in 14 days. A chunk whose replicas differ is reported as diverged until
--resolve gives all of them the bytes of the chunkserver that --keep names. The replicas
that this changes are first copied to the quarantine.

--accept continues each lost chunk from a replica that the master will not use by itself: one
from an old copy of a disk, or one with torn blocks that no other replica can confirm. Newer
data on chunkservers that are down is lost for good, so bring those back first if you can.
After a restore, it also makes the files readable that changed after the backup, as they are.`,
		Example: `distrifs fsck
distrifs fsck --repair
distrifs fsck --compare
distrifs fsck --resolve 000000010000002a --keep 2`,
	}
	repair := c.Flags().Bool("repair", false, "apply repairs that cannot lose data")
	reload := c.Flags().Bool("reload", false, "also check that a checkpoint would load; doubles the master's memory")
	compare := c.Flags().Bool("compare", false, "read all replicas and compare them with each other")
	resolve := c.Flags().String("resolve", "", "`ID` of a diverged chunk whose replicas are to be made equal")
	keep := c.Flags().Uint32("keep", 0, "number of the chunkserver (`NODE`) whose replica --resolve keeps")
	accept := c.Flags().Bool("accept", false, "continue lost chunks from old or torn replicas; may lose synced data")
	yes := confirm.Flag(c.Flags())
	asJSON := output.JSONFlag(c)
	c.RunE = cli.Run(func(ctx context.Context, _ []string) error {
		first, err := firstRequest(*compare, *resolve, *keep)
		if err != nil {
			return err
		}
		first.Reload = *reload
		return remote.WithClient(ctx, "fsck", *master, func(c *client.Client) error {
			if *accept {
				loss, err := acceptedLoss(ctx, &comparingMaster{Client: c})
				if first.Accept = loss != ""; first.Accept {
					err = confirm.Destruction(ctx, *yes, *master, loss)
				}
				if err != nil {
					return err
				}
			}
			m := &comparingMaster{Client: c, first: first}
			if *asJSON {
				return errors.Join(fsckJSON(ctx, m, *repair), m.skipped())
			}
			return errors.Join(fsck(ctx, m, *repair), m.skipped())
		})
	})
	return c
}

// master is the part of the client that fsck uses.
type master interface {
	Fsck(ctx context.Context, repair bool, found func(*pb.FsckFinding)) (*pb.FsckSummary, error)
	Status(ctx context.Context) (*pb.StatusReply, error)
}

// checkAndRepair checks, and after starting repairs waits for them and checks again.
func checkAndRepair(ctx context.Context, m master, repair bool, each func(*pb.FsckFinding), again func()) (findings, *pb.FsckSummary, error) {
	found, summary, err := check(ctx, m, repair, each)
	if !repair || err != nil || found.repairable == 0 {
		return found, summary, err
	}
	again()
	if err := awaitRepair(ctx, m, uint64(len(found.lost))); err != nil {
		return found, nil, err
	}
	return check(ctx, m, repair, each)
}

// fsckJSON prints the findings of the last check.
func fsckJSON(ctx context.Context, m master, repair bool) error {
	list := []any{}
	found, summary, err := checkAndRepair(ctx, m, repair, func(f *pb.FsckFinding) {
		row := output.Object(f.ProtoReflect())
		row["kind"], row["chunk"] = findingKind(f), fmt.Sprintf("%016x", f.Chunk)
		delete(row, "summary")
		list = append(list, row)
	}, func() { list = list[:0] })
	if err != nil {
		return err
	}
	return errors.Join(output.WriteJSON(os.Stdout, map[string]any{"findings": list, "summary": output.Object(summary.ProtoReflect())}), found.err())
}

func fsck(ctx context.Context, m master, repair bool) error {
	found, summary, err := checkAndRepair(ctx, m, repair, printFinding, func() { fmt.Println("waiting for repair, then checking again") })
	if err != nil {
		return err
	}
	others := "" // only if there are any: scripts match the line of a healthy cluster
	if summary.Misplaced > 0 {
		others = fmt.Sprintf(", %s misplaced", output.Count(summary.Misplaced))
	}
	if summary.Diverged > 0 {
		others += fmt.Sprintf(", %s diverged", output.Count(summary.Diverged))
	}
	if n := summary.Comparison.GetCompared(); n > 0 {
		fmt.Printf("compared the replicas of %s\n", output.Chunks(n))
	}
	if space := summary.Space; space.GetChunkservers() > 0 {
		sample := ""
		if space.Sampled {
			sample = "a sample of "
		}
		fmt.Printf("space: %s accounted for, %s found in %sthe replicas\n", humanize.IBytes(space.CountedBytes), humanize.IBytes(space.FoundBytes), sample)
	}
	fmt.Printf("%s, %s, %s: %s lost, %s under-replicated, %s stale, %s orphaned%s\n",
		output.Counted(summary.Files, "file"), output.Counted(summary.Directories, "directory"), output.Chunks(summary.Chunks),
		output.Count(summary.Lost), output.Count(summary.UnderReplicated), output.Count(summary.Stale), output.Count(summary.Orphaned), others)
	return found.err()
}

func (found findings) err() error {
	if found.total > 0 {
		return fmt.Errorf("fsck found %s %s", output.Count(found.total), english.PluralWord(int(found.total), "problem", ""))
	}
	return nil
}

// findings counts the results of one check.
type findings struct {
	total      uint64
	repairable uint64          // those that do not concern a lost chunk or a divergence
	lost       map[uint64]bool // by chunk id
}

// check runs one check, and counts the findings that it passes to each.
func check(ctx context.Context, m master, repair bool, each func(*pb.FsckFinding)) (found findings, summary *pb.FsckSummary, err error) {
	found.lost = map[uint64]bool{}
	summary, err = m.Fsck(ctx, repair, func(f *pb.FsckFinding) {
		found.total++
		if f.Kind == pb.FsckKind_FSCK_LOST { // precedes the chunk's other findings
			found.lost[f.Chunk] = true
		} else if !found.lost[f.Chunk] && f.Kind != pb.FsckKind_FSCK_DIVERGED {
			found.repairable++
		}
		each(f)
	})
	return found, summary, err
}

func findingKind(f *pb.FsckFinding) string {
	return strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(f.Kind.String(), "FSCK_")), "_", "-")
}

func printFinding(f *pb.FsckFinding) {
	path := "(no name)"
	if f.Path != "" {
		path = output.Printable(f.Path)
	}
	switch {
	case f.KeptBy == "trash":
		path += " (in the trash)"
	case f.KeptBy != "" && f.Path == "":
		path = "(only in snapshots)"
	}
	kind := findingKind(f)
	switch {
	case f.Chunk != 0 && f.Inode != 0:
		kind += fmt.Sprintf(": chunk %d of the file, id %016x", f.Index, f.Chunk)
	case f.Chunk != 0:
		kind += fmt.Sprintf(": chunk id %016x", f.Chunk)
	}
	fmt.Printf("%s: %s: %s: %s\n", path, kind, printable.Escape(f.Detail), printable.Escape(f.Remedy))
}

// awaitRepair waits while repair makes progress. It expects the lost chunks to stay missing.
func awaitRepair(ctx context.Context, m master, lost uint64) error {
	var left uint64
	for since := time.Now(); time.Since(since) < stallLimit; {
		status, err := m.Status(ctx)
		if err != nil {
			return err
		}
		missing := max(status.Chunks.GetMissing(), lost) - lost
		lacking := status.Chunks.GetUnderReplicated() + missing + status.Chunks.GetMisplaced() + status.Chunks.GetToDelete()
		if lacking == 0 && status.Repair.GetWaiting()+status.Repair.GetActive() == 0 {
			return nil
		}
		if now := lacking + status.Repair.GetBytesLeft(); now != left {
			left, since = now, time.Now()
		}
		if err := syncx.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}
	return nil
}
