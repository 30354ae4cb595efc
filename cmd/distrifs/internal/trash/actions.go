package trash

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/confirm"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/volumepath"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/internal/undelete"
	"github.com/distrifs/distrifs/proto/pb"
)

// report prints the outcome of an action as text, or as JSON with the path added.
func (v *invocation) report(text string, object map[string]any) error {
	if v.asJSON {
		object["path"] = remote.DisplayPath(v.path.Path)
		return output.WriteJSON(v.out, object)
	}
	_, err := fmt.Fprintln(v.out, text)
	return err
}

func (v *invocation) describe(keep time.Duration, maxBytes uint64) string {
	text := "the trash of " + volumepath.Name(v.path)
	if keep == 0 {
		return text + " is off"
	}
	length := keep.String()
	for _, zero := range []string{"m0s", "h0m"} {
		if strings.HasSuffix(length, zero) {
			length = length[:len(length)-2]
		}
	}
	if text += " keeps removed files for " + length; maxBytes > 0 {
		text += ", up to " + humanize.IBytes(maxBytes)
	}
	return text
}

// row is an entry in JSON.
type row struct {
	Path      string    `json:"path"`
	Type      string    `json:"type"`
	Size      uint64    `json:"size"`
	Mode      string    `json:"mode"`
	UID       uint32    `json:"uid"`
	GID       uint32    `json:"gid"`
	Removed   time.Time `json:"removed"`
	RemovedBy uint32    `json:"removed_by"`
	Replaced  bool      `json:"replaced"`
}

var types = map[uint32]string{posix.TypeRegular: "file", posix.TypeDir: "directory", posix.TypeSymlink: "symlink"}

func rowOf(e *pb.TrashEntry) row {
	return row{
		Path: string(e.Path), Type: cmp.Or(types[e.Mode&posix.TypeMask], "special"), Size: e.Size,
		Mode: fmt.Sprintf("%04o", e.Mode&posix.PermMask), UID: e.Uid, GID: e.Gid,
		Removed: time.Unix(0, e.RemovedNs), RemovedBy: e.RemovedBy, Replaced: e.Replaced,
	}
}

// table prints entries as text.
type table struct {
	out   io.Writer
	count uint64
}

func (t *table) add(r row) error {
	const columns = "%-19s  %-8s  %9s  %s\n"
	if t.count++; t.count == 1 {
		fmt.Fprintf(t.out, columns, "Removed", "By", "Size", "Path")
	}
	name, size := output.Printable(r.Path), humanize.IBytes(r.Size)
	if r.Type == "directory" {
		name, size = name+"/", "-"
	}
	if r.Replaced {
		name += "  (replaced)"
	}
	_, err := fmt.Fprintf(t.out, columns, r.Removed.Format(time.DateTime), output.UserName(r.RemovedBy), size, name)
	return err
}

func list(ctx context.Context, v *invocation) error {
	out, rows := bufio.NewWriter(v.out), []row{}
	text := table{out: out}
	setting, err := v.listTrash(ctx, func(e *pb.TrashEntry) error {
		if v.asJSON {
			rows = append(rows, rowOf(e))
			return nil
		}
		return text.add(rowOf(e))
	})
	if err = cmp.Or(err, out.Flush()); err != nil {
		return err
	}
	missing := v.checkExists(ctx)
	switch summary := output.Counted(text.count, "name"); {
	case missing != nil && text.count == 0 && len(rows) == 0:
		return notInTrash(missing)
	case v.asJSON:
		return output.WriteJSON(v.out, rows)
	case missing != nil: // the setting is that of a directory above
		fmt.Fprintln(os.Stderr, summary)
	default:
		fmt.Fprintf(os.Stderr, "%s; %s\n", summary, v.describe(time.Duration(setting.GetKeepNs()), setting.GetMaxBytes()))
	}
	return nil
}

// notInTrash is the error for a path that is probably mistyped.
func notInTrash(missing error) error {
	return fmt.Errorf("%w, and nothing of it is in the trash", missing)
}

func (v *invocation) listTrash(ctx context.Context, fn func(*pb.TrashEntry) error) (*pb.TrashSetting, error) {
	if v.mount != nil {
		return undelete.List(ctx, v.mount, v.path.Path, fn)
	}
	return v.client.ListTrash(ctx, v.path.Path, fn)
}

func (v *invocation) checkExists(ctx context.Context) (err error) {
	if v.mount != nil {
		_, _, err = v.mount.Lstat(ctx, v.path.Path)
	} else {
		_, err = v.client.Lstat(ctx, v.path.Path)
	}
	return err
}

func purge(ctx context.Context, v *invocation) error {
	if err := v.confirmPurge(ctx); err != nil {
		return err
	}
	progress, purgeTrash := output.NewProgress(false), v.client.PurgeTrash
	if v.mount != nil {
		purgeTrash = v.mount.PurgeTrash
	}
	purged, err := purgeTrash(ctx, v.path.Path, progress.Counting("purged"))
	if progress.End(); err != nil {
		return err
	}
	var left uint64
	if v.mount != nil {
		if _, err := v.listTrash(ctx, func(*pb.TrashEntry) error { left++; return nil }); err != nil {
			return err
		}
	}
	if left > 0 {
		fmt.Fprintf(os.Stderr, "note: the trash still has %s; without credentials, you can purge only your own files, and none in a read-only mount\n", output.Counted(left, "name"))
	} else if purged == 0 {
		if missing := v.checkExists(ctx); missing != nil {
			return notInTrash(missing)
		}
	}
	return v.report("purged "+output.Counted(purged, "name"), map[string]any{"purged": purged})
}

func (v *invocation) confirmPurge(ctx context.Context) error {
	if err := remote.RefuseFollowing(ctx, v.client, v.path); err != nil {
		return err
	}
	var names, bytes uint64
	_, err := v.listTrash(ctx, func(e *pb.TrashEntry) error {
		if v.mount != nil && e.Uid != v.mount.UID() {
			return nil
		}
		if names++; e.Mode&posix.TypeMask == posix.TypeRegular {
			bytes += e.Size
		}
		return nil
	})
	if err != nil || names == 0 {
		return err
	}
	return confirm.Destruction(ctx, v.yes, v.path.Master, fmt.Sprintf("this deletes %s (%s) from the trash of %s for good",
		output.Counted(names, "name"), humanize.IBytes(bytes), volumepath.Name(v.path)))
}
