package volume

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/selfservice"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/volumepath"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/proto/pb"
)

// staleReport is the age from which a report says when it was made.
const staleReport = 5 * time.Second

// SpaceCommand returns 'distrifs space'.
func SpaceCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "space [PATH]",
		Short: "Show what takes the space: files, snapshots, trash and pending deletions",
		Long: `Split the used space of the cluster, or of the volume that PATH is in, and of each volume
below. A volume includes those nested in it. Each byte counts once:

  Files      data of files that have a name
  Trash      what only the trash and perhaps snapshots have
  Snapshots  what only snapshots have
  Deleting   removed files that are still open, and deleted snapshots
  Stored     all four on the chunkservers, with replicas, parity and checksums

Data that a clone or a reflinked copy shares counts for the oldest volume that has it.

A user without credentials can give a path in a mount, and sees their own files and trash.`,
		Example: `distrifs space
distrifs space :/projects`,
		Args: cli.Args(0, 1),
	}
	asJSON := output.JSONFlag(c)
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		return volumepath.WithOrThroughMount(ctx, "space", cli.OrDefault(args, ":/")[0], *master, remote.Inspect, func(c *client.Client, at remote.Location) error {
			if len(args) == 0 {
				at.Path = c.Export().Path
			} else if attr, err := c.Stat(ctx, at.Path); err == nil && !attr.IsDir() {
				at.Path = remote.Parent(at.Path)
			}
			report, err := c.Space(ctx, at.Path)
			if err != nil {
				return err
			}
			if *asJSON {
				return output.WriteJSON(output.Stdout(ctx), spaceObjectOf(report))
			}
			return printSpace(output.Stdout(ctx), report)
		}, func(m *selfservice.Mount, at remote.Location) error {
			own, err := m.Space(ctx, at.Path)
			if err != nil {
				return err
			}
			return printOwnSpace(output.Stdout(ctx), own, m.UID(), *asJSON)
		})
	})
	return c
}

func printOwnSpace(out io.Writer, v *pb.VolumeSpace, uid uint32, asJSON bool) error {
	if asJSON {
		return output.WriteJSON(out, map[string]any{"path": string(v.Path), "id": v.Id, "uid": uid, "file_bytes": v.FileBytes, "trash_bytes": v.TrashBytes})
	}
	table := output.RightAlignedTable(out)
	fmt.Fprintf(table, "Files\tTrash\t  Of\n%s\t%s\t  %s, user %s\n",
		humanize.IBytes(v.FileBytes), humanize.IBytes(v.TrashBytes), output.Printable(string(v.Path)), output.UserName(uid))
	fmt.Fprintln(table, "Only the files count in your quota. 'du' and 'distrifs trash list' show what they are.")
	return table.Flush()
}

type spaceRow struct {
	Path             string `json:"path"`
	ID               uint32 `json:"id"`
	Files            uint64 `json:"file_bytes"`
	Snapshots        uint64 `json:"snapshot_bytes"`
	Trash            uint64 `json:"trash_bytes"`
	Deleting         uint64 `json:"deleting_bytes"`
	TrashInSnapshots uint64 `json:"trash_in_snapshots_bytes"`
	Stored           uint64 `json:"stored_bytes"`
}

func spaceRowOf(v *pb.VolumeSpace) spaceRow {
	return spaceRow{string(v.Path), v.Id, v.FileBytes, v.SnapshotBytes, v.TrashBytes, v.DeletingBytes, v.TrashInSnapshotsBytes, v.StoredBytes}
}

type disksObject struct {
	Total     uint64 `json:"total_bytes"`
	Used      uint64 `json:"used_bytes"`
	Unlinking uint64 `json:"unlinking_bytes"`
	Other     int64  `json:"other_bytes"`
}

type spaceObject struct {
	spaceRow
	Volumes []spaceRow   `json:"volumes"`
	More    uint32       `json:"more_volumes"`
	Disks   *disksObject `json:"disks,omitempty"`
	AgeMs   uint64       `json:"age_ms"`
}

func spaceObjectOf(r *pb.SpaceReport) spaceObject {
	object := spaceObject{spaceRow: spaceRowOf(r.All), Volumes: []spaceRow{}, More: r.More, AgeMs: r.AgeMs}
	for _, v := range r.Volumes {
		object.Volumes = append(object.Volumes, spaceRowOf(v))
	}
	if d := r.Disks; d != nil {
		object.Disks = &disksObject{d.TotalBytes, d.UsedBytes, d.UnlinkingBytes, diagnosis.ForeignBytes(r)}
	}
	return object
}

func printSpace(out io.Writer, r *pb.SpaceReport) error {
	table, size := output.RightAlignedTable(out), humanize.IBytes
	fmt.Fprintln(table, "Files\tSnapshots\tTrash\tDeleting\tStored\t  Volume")
	for _, v := range append([]*pb.VolumeSpace{r.All}, r.Volumes...) {
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t  %s\n",
			size(v.FileBytes), size(v.SnapshotBytes), size(v.TrashBytes), size(v.DeletingBytes), size(v.StoredBytes), output.Printable(string(v.Path)))
	}
	if err := table.Flush(); err != nil {
		return err
	}
	notes := diagnosis.SpaceNotes(r)
	if age := time.Duration(r.AgeMs) * time.Millisecond; age >= staleReport {
		notes = append(notes, fmt.Sprintf("The master counted this %v ago.", age.Round(time.Second)))
	}
	for _, note := range notes {
		if _, err := fmt.Fprintln(out, note); err != nil {
			return err
		}
	}
	return nil
}
