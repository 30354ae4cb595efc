package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"os"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/dustin/go-humanize"
)

func statCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "stat PATH...",
		Short: "Show file attributes",
		Args:  cli.Args(1, -1),
		Long: `Show the attributes of remote files like stat(1), and their storage policy. For a regular
file, also show the space that its replicas and shards take. Symlinks are not followed.`,
		Example: "distrifs stat :/docs/notes.txt",
	}
	names := userNames{}
	asJSON := jsonFlag(c)
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		var files []fileInfo
		err := withRemotes(ctx, "stat", args, *master, func(c *client.Client, at location) error {
			attr, err := c.Lstat(ctx, at.path)
			if err != nil {
				return err
			}
			file, err := describeFile(ctx, c, displayPath(at.path), &attr)
			if err != nil {
				return err
			}
			var storage *pb.GetPolicyReply
			switch attr.Mode & syscall.S_IFMT {
			case syscall.S_IFREG:
				storage, err = ifAvailable(c.PolicyUsage(ctx, at.path))
			case syscall.S_IFDIR:
				storage, err = ifAvailable(c.Policy(ctx, at.path))
			}
			if err != nil {
				return err
			}
			if *asJSON {
				files = append(files, file.with(storage))
			} else {
				printStat(file, attr, names)
				printStorage(storage)
			}
			return nil
		})
		return finishJSON(os.Stdout, *asJSON, files, err)
	})
	return c
}

// fileInfo is a file as stat and ls print it in JSON. Times are seconds since 1970, to the
// nanosecond, because a file's times need not lie in the years that RFC 3339 can express.
type fileInfo struct {
	Path   string      `json:"path"`
	Type   string      `json:"type"`
	Target string      `json:"target"` // of a symbolic link
	Inode  uint64      `json:"inode"`
	Mode   string      `json:"mode"` // the permissions, in octal
	Links  uint32      `json:"links"`
	UID    uint32      `json:"uid"`
	GID    uint32      `json:"gid"`
	Size   uint64      `json:"size"`
	Blocks uint64      `json:"blocks"`
	Atime  json.Number `json:"atime"`
	Mtime  json.Number `json:"mtime"`
	Ctime  json.Number `json:"ctime"`
	Btime  json.Number `json:"btime"`

	Policy map[string]any `json:"policy,omitempty"` // only from stat
	Usage  map[string]any `json:"usage,omitempty"`  // likewise, of a regular file
}

func (f fileInfo) with(storage *pb.GetPolicyReply) fileInfo {
	if storage != nil {
		f.Policy = plain(storage.Policy.ProtoReflect())
	}
	if storage.GetUsage() != nil {
		f.Usage = plain(storage.Usage.ProtoReflect())
	}
	return f
}

// ifAvailable drops the error of an optional policy query unless the cluster has failed. An older
// master has no policies, and df accepts any path.
func ifAvailable(reply *pb.GetPolicyReply, err error) (*pb.GetPolicyReply, error) {
	if kind := proto.KindOf(err); kind == proto.Unavailable || kind == proto.Timeout || errors.Is(err, context.Canceled) {
		return nil, err
	}
	return reply, nil
}

func printStorage(storage *pb.GetPolicyReply) {
	if storage != nil {
		fmt.Printf("Policy: %s\n", policyText(storage))
	}
	if u := storage.GetUsage(); u.GetTotal().GetChunks() > 0 {
		lost := ""
		if n := u.Lost.GetChunks(); n > 0 {
			lost = ", " + count(n) + " lost"
		}
		fmt.Printf("Stored: %s in %s, %s erasure-coded, %s degraded%s; %s meets the policy\n", humanize.IBytes(u.StoredBytes),
			chunksText(u.Total.Chunks), count(u.Coded.GetChunks()), count(u.Degraded.GetChunks()), lost, shareMet(u))
	}
}

func describeFile(ctx context.Context, c *client.Client, name string, a *client.Attr) (file fileInfo, err error) {
	file = fileInfo{
		Path: name, Type: kindText(a.Mode), Inode: uint64(a.Inode), Mode: fmt.Sprintf("%04o", a.Mode&0o7777),
		Links: a.Nlink, UID: a.UID, GID: a.GID, Size: a.Size, Blocks: a.Blocks,
		Atime: unixSeconds(a.Atime), Mtime: unixSeconds(a.Mtime), Ctime: unixSeconds(a.Ctime), Btime: unixSeconds(a.Btime),
	}
	if a.Mode&syscall.S_IFMT == syscall.S_IFLNK {
		file.Target, err = c.ReadLink(ctx, a.Inode)
	}
	return file, err
}

func unixSeconds(t time.Time) json.Number {
	seconds := big.NewRat(int64(t.Nanosecond()), 1e9)
	return json.Number(seconds.Add(seconds, big.NewRat(t.Unix(), 1)).FloatString(9))
}

func printStat(file fileInfo, a client.Attr, names userNames) {
	name := printable(file.Path)
	if file.Target != "" {
		name += " -> " + printable(file.Target)
	}
	const layout = "2006-01-02 15:04:05.000000000 -0700"
	fmt.Printf("  File: %s\n", name)
	fmt.Printf("  Size: %-12d Blocks: %-10d %s\n", a.Size, a.Blocks, kindText(a.Mode))
	fmt.Printf(" Inode: %-12d Links: %d\n", a.Inode, a.Nlink)
	fmt.Printf("Access: (%04o/%s)  Uid: (%d/%s)  Gid: (%d/%s)\n", a.Mode&0o7777, modeText(a.Mode), a.UID, names.user(a.UID), a.GID, names.group(a.GID))
	for _, row := range []struct {
		name string
		t    time.Time
	}{{"Access", a.Atime}, {"Modify", a.Mtime}, {"Change", a.Ctime}, {" Birth", a.Btime}} {
		fmt.Printf("%s: %s\n", row.name, row.t.Local().Format(layout))
	}
}

func kindText(mode uint32) string {
	text := map[uint32]string{syscall.S_IFREG: "regular file", syscall.S_IFDIR: "directory", syscall.S_IFLNK: "symbolic link",
		syscall.S_IFIFO: "fifo", syscall.S_IFSOCK: "socket", syscall.S_IFCHR: "character device", syscall.S_IFBLK: "block device"}[mode&syscall.S_IFMT]
	if text == "" {
		return "unknown"
	}
	return text
}

func dfCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "df [PATH...]",
		Short: "Show used and free space",
		Args:  cli.Args(0, -1),
		Long: `Show space in terms of file data, after replication. The available space is what can be
placed on at least the minimum number of replicas. 'distrifs status' shows raw capacity.

Each PATH selects a cluster and a storage policy: the figures say how much would fit if all
data were stored like that of PATH. The default is the root of the cluster at --master.`,
		Example: `distrifs df
distrifs df localhost:9420:/
distrifs df :/scratch :/archive`,
	}
	asJSON := jsonFlag(c)
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		var rows []map[string]any
		if len(args) == 0 {
			args = []string{":/"}
		}
		table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', tabwriter.AlignRight)
		fmt.Fprintln(table, "Master\tSize\tUsed\tAvail\tUse%\tFiles\t")
		err := withRemotes(ctx, "df", args, *master, func(c *client.Client, at location) error {
			s, err := c.StatFS(ctx)
			if err != nil {
				return err
			}
			name := displayPath(at.path)
			label := "" // the root has none: scripts match its row
			if name != "/" {
				label = "  " + printable(name)
				storage, err := ifAvailable(c.Policy(ctx, at.path))
				if err != nil {
					return err
				} else if storage != nil {
					s.TotalBytes, s.FreeBytes = storage.TotalBytes, storage.FreeBytes
				}
			}
			used := s.TotalBytes - min(s.FreeBytes, s.TotalBytes)
			rows = append(rows, map[string]any{
				"master": at.master, "path": name, "total_bytes": s.TotalBytes, "used_bytes": used, "free_bytes": s.FreeBytes, "files": s.Inodes,
			})
			fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n", at.master, humanize.IBytes(s.TotalBytes), humanize.IBytes(used),
				humanize.IBytes(s.FreeBytes), percent(used, s.TotalBytes), count(s.Inodes), label)
			return nil
		})
		if err != nil || *asJSON {
			return finishJSON(os.Stdout, *asJSON, rows, err)
		}
		return table.Flush()
	})
	return c
}

// percent rounds up, as df does: 100 % is full.
func percent(part, whole uint64) string {
	if whole == 0 {
		return "-"
	}
	return fmt.Sprintf("%.0f%%", float64(part)/float64(whole)*100+0.4999)
}
