package files

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"os"
	"syscall"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/render"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/errpaths"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// StatCommand returns 'distrifs stat'.
func StatCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "stat PATH...",
		Short: "Show file attributes",
		Args:  cli.Args(1, -1),
		Long: `Show the attributes of remote files like stat(1), and their storage policy. For a regular
file, also show the space that its replicas and shards take. Symlinks are not followed.`,
		Example: "distrifs stat :/docs/notes.txt",
	}
	asJSON := output.JSONFlag(c)
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		var files []fileInfo
		err := remote.Each(ctx, "stat", args, *master, remote.Inspect, func(c *client.Client, at remote.Location) error {
			attr, err := c.Lstat(ctx, at.Path)
			if err != nil {
				return err
			}
			file, err := describeFile(ctx, c, remote.DisplayPath(at.Path), &attr)
			if err != nil {
				return err
			}
			var storage *pb.GetPolicyReply
			switch attr.Mode & syscall.S_IFMT {
			case syscall.S_IFREG:
				storage, err = ifAvailable(c.PolicyUsage(ctx, at.Path))
			case syscall.S_IFDIR:
				storage, err = ifAvailable(c.Policy(ctx, at.Path))
			}
			if err != nil {
				return err
			}
			if *asJSON {
				files = append(files, file.with(storage))
			} else {
				printStat(file, attr)
				printStorage(storage)
			}
			return nil
		})
		return output.FinishJSON(os.Stdout, *asJSON, files, err)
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
		f.Policy = output.Object(storage.Policy.ProtoReflect())
	}
	if storage.GetUsage() != nil {
		f.Usage = output.Object(storage.Usage.ProtoReflect())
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
		fmt.Printf("Policy: %s\n", render.Policy(storage))
	}
	if u := storage.GetUsage(); u.GetTotal().GetChunks() > 0 {
		lost := ""
		if n := u.Lost.GetChunks(); n > 0 {
			lost = ", " + output.Count(n) + " lost"
		}
		fmt.Printf("Stored: %s in %s, %s erasure-coded, %s degraded%s; %s meets the policy\n", humanize.IBytes(u.StoredBytes),
			output.Chunks(u.Total.Chunks), output.Count(u.Coded.GetChunks()), output.Count(u.Degraded.GetChunks()), lost, render.ShareMet(u))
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
		err = errpaths.Name(file.Path, err)
	}
	return file, err
}

func unixSeconds(t time.Time) json.Number {
	if t.Unix() >= 0 { // the general case takes half the time of ls --json
		return json.Number(fmt.Sprintf("%d.%09d", t.Unix(), t.Nanosecond()))
	}
	seconds := big.NewRat(int64(t.Nanosecond()), 1e9)
	return json.Number(seconds.Add(seconds, big.NewRat(t.Unix(), 1)).FloatString(9))
}

func printStat(file fileInfo, a client.Attr) {
	name := output.Printable(file.Path)
	if file.Target != "" {
		name += " -> " + output.Printable(file.Target)
	}
	const layout = "2006-01-02 15:04:05.000000000 -0700"
	fmt.Printf("  File: %s\n", name)
	fmt.Printf("  Size: %-12d Blocks: %-10d %s\n", a.Size, a.Blocks, kindText(a.Mode))
	fmt.Printf(" Inode: %-12d Links: %d\n", a.Inode, a.Nlink)
	fmt.Printf("Access: (%04o/%s)  Uid: (%d/%s)  Gid: (%d/%s)\n", a.Mode&0o7777, modeText(a.Mode), a.UID, output.UserName(a.UID), a.GID, output.GroupName(a.GID))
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
