package snapshot

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/volumepath"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// maxNamedVolumes bounds the volumes that a note names.
const maxNamedVolumes = 5

// listing is what one volume has.
type listing struct {
	*pb.ListSnapshotsReply
	at remote.Location
}

func (v *invocation) snapshots(ctx context.Context, dir string, space bool) (*pb.ListSnapshotsReply, error) {
	if v.mount != nil {
		return v.mount.Snapshots(ctx, dir, space)
	}
	return v.client.Snapshots(ctx, dir, space)
}

// hidesSizes reports whether the master withholds the figures that cover other users' files.
func (v *invocation) hidesSizes() bool { return v.mount != nil && v.mount.UID() != 0 }

// listings returns that of PATH, or without one those of all volumes that have snapshots or
// schedules.
func (v *invocation) listings(ctx context.Context, space bool) (all []listing, err error) {
	add := func(dir string) error {
		reply, err := v.snapshots(ctx, dir, space)
		if err == nil && (!v.everywhere || len(reply.Snapshots)+len(reply.Schedules) > 0) {
			all = append(all, listing{reply, remote.Location{Path: dir}})
		}
		return err
	}
	if v.everywhere {
		err = volumepath.EachVolume(ctx, v.client, v.at.Path, func(f *pb.VolumeFeatures) bool { return f.Snapshots || f.Schedules }, add)
	} else {
		err = add(v.at.Path)
	}
	return all, err
}

// volumeCell is the first column of a table that covers the cluster.
func (v *invocation) volumeCell(text string) string {
	if !v.everywhere {
		return ""
	}
	return text + "\t"
}

func list(ctx context.Context, v *invocation) error {
	all, err := v.listings(ctx, true)
	if len(all) == 0 && err != nil {
		return err
	}
	if v.asJSON {
		rows := []map[string]any{}
		for _, l := range all {
			for _, s := range l.Snapshots {
				object := row(l.at, s)
				if v.hidesSizes() {
					delete(object, "exclusive_bytes")
					delete(object, "short_files")
				}
				if object["users"], rows = usersOf(l.ListSnapshotsReply), append(rows, object); v.everywhere {
					object["volume"] = l.at.Path
				}
			}
		}
		if v.hidesSizes() { // an administrator's script may delete all that it finds here
			for _, c := range v.copies(all[0]) {
				rows = append(rows, map[string]any{"name": c.Snapshot, "time": time.Unix(0, c.UnixNs).UTC().Format(time.RFC3339Nano), "path": string(c.Path)})
			}
		}
		return errors.Join(err, output.WriteJSON(v.out, rows))
	}
	count, err2 := v.printSnapshots(all)
	if err = errors.Join(err, err2); v.everywhere {
		if count == 0 {
			fmt.Fprintf(v.out, "no volume at or below %s has snapshots\n", volumepath.Name(v.at))
		}
		return errors.Join(err, v.printRules(all, "\n"))
	}
	v.noteSharedData(ctx, all[0])
	copies, err2 := v.printCopies(all[0])
	switch below := v.hintBelow(ctx); {
	case count+copies == 0 && below != "":
		_, err = fmt.Fprintf(v.out, "%s has no snapshots; %s\n", volumepath.Name(v.at), below)
	case count+copies == 0:
		_, err = fmt.Fprintf(v.out, "%s has no snapshots\n", volumepath.Name(v.at))
	case below != "":
		fmt.Fprintf(os.Stderr, "note: %s\n", below)
	}
	return errors.Join(err, err2)
}

func (v *invocation) printSnapshots(all []listing) (count int, err error) {
	table := output.Table(v.out)
	for _, l := range all {
		for _, s := range l.Snapshots {
			if count++; count == 1 {
				fmt.Fprintln(table, v.volumeCell("VOLUME")+"NAME\tTAKEN\tFREES\tSCHEDULE")
			}
			by, frees := "-", "-"
			if !v.hidesSizes() {
				frees = humanize.IBytes(s.ExclusiveBytes)
			}
			if s.Schedule == proto.MirrorSchedule {
				by = s.Schedule
			} else if s.Schedule != "" {
				by = "every " + output.Printable(s.Schedule)
			}
			fmt.Fprintf(table, "%s%s\t%s\t%s\t%s\n", v.volumeCell(volumepath.Name(l.at)), output.Printable(s.Name),
				time.Unix(0, s.UnixNs).Format(time.DateTime), frees, by)
		}
	}
	for _, l := range all {
		if len(l.Snapshots) > 0 && usersOf(l.ListSnapshotsReply) == usersNone {
			fmt.Fprintln(table, describeAccess(l.at, l.ListSnapshotsReply))
		}
	}
	return count, table.Flush()
}

// noteSharedData mentions what no single snapshot would free. A note is not worth an error.
func (v *invocation) noteSharedData(ctx context.Context, l listing) {
	if v.mount != nil || len(l.Snapshots) == 0 {
		return
	}
	var exclusive uint64
	for _, s := range l.Snapshots {
		exclusive += s.ExclusiveBytes
	}
	if reply, _ := v.client.Volume(ctx, v.at.Path); reply.GetVolume().GetSnapshotBytes() > exclusive+reply.GetVolume().GetXattrBytes() {
		fmt.Fprintf(os.Stderr, "note: together, snapshots hold %s of %s; see 'distrifs space'\n",
			humanize.IBytes(reply.Volume.SnapshotBytes), volumepath.Name(v.at))
	}
}

// copies returns where the snapshots of the volumes around a directory have it. A user of a mount
// gets local paths, and none that the mount lacks.
func (v *invocation) copies(l listing) (all []*pb.DirectoryCopy) {
	if v.mount == nil {
		return l.Copies
	}
	for _, c := range l.Copies {
		if name, err := v.mount.Local(string(c.Path)); err == nil {
			all = append(all, &pb.DirectoryCopy{Snapshot: c.Snapshot, UnixNs: c.UnixNs, Path: []byte(name)})
		}
	}
	return all
}

func (v *invocation) printCopies(l listing) (count int, err error) {
	table := output.Table(v.out)
	for _, c := range v.copies(l) {
		if count++; count == 1 {
			fmt.Fprintf(table, "%s has no snapshots of its own, but is in those of a volume around it\n", volumepath.Name(v.at))
			fmt.Fprintln(table, "NAME\tTAKEN\tPATH")
		}
		fmt.Fprintf(table, "%s\t%s\t%s\n", output.Printable(c.Snapshot), time.Unix(0, c.UnixNs).Format(time.DateTime), output.Printable(string(c.Path)))
	}
	if l.OmittedCopies > 0 {
		fmt.Fprintf(table, "and %s\n", output.Counted(uint64(l.OmittedCopies), "older snapshot"))
	}
	return count, table.Flush()
}

// hintBelow names volumes below the path that have snapshots. A mount does not list volumes for its
// users, and a hint is not worth an error.
func (v *invocation) hintBelow(ctx context.Context) string {
	if v.mount != nil {
		return ""
	}
	own, err := v.client.Volume(ctx, v.at.Path)
	if err != nil {
		return ""
	}
	var names []string
	_ = volumepath.EachVolume(ctx, v.client, v.at.Path, (*pb.VolumeFeatures).GetSnapshots, func(dir string) error {
		if len(names) > maxNamedVolumes || dir == string(own.Volume.Path) {
			return nil
		}
		reply, err := v.snapshots(ctx, dir, false)
		if len(reply.GetSnapshots()) > 0 {
			names = append(names, output.Printable(dir))
		}
		return err
	})
	if len(names) == 0 {
		return ""
	} else if len(names) > maxNamedVolumes {
		names[maxNamedVolumes] = "and more"
	}
	return "volumes below it have snapshots: " + strings.Join(names, ", ") + " ('distrifs snapshot list' shows all)"
}
