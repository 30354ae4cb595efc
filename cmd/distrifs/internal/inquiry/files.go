package inquiry

import (
	"context"
	"os"
	"path"
	"strconv"
	"strings"

	"github.com/google/uuid"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// selection holds the flags of 'distrifs files'.
type selection struct {
	flags                    *pflag.FlagSet
	lost, degraded           bool
	node, disk, inode, chunk string
}

// FilesCommand returns 'distrifs files'.
func FilesCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "files [PATH]",
		Short: "Show where a file's chunks are, or which files a fault concerns",
		Args:  cli.Args(0, 1),
		Long: `With PATH, --inode or --chunk, show the files and where each of their chunks is. For a directory,
that is every file below it. With --lost, --degraded or --chunkserver, list the files that have
such chunks, one on a line.

The list includes the trash, and the snapshots if no live file has the chunk. The master walks the
whole tree for it, while it keeps serving. The exit status is 0 whatever the list holds.`,
		Example: `distrifs files :/vm/disk.img
distrifs files --lost
distrifs files --chunkserver 4 --disk /srv/disk2
distrifs files --chunk 000000010000002a`,
	}
	s := selection{flags: c.Flags()}
	s.flags.BoolVar(&s.lost, "lost", false, "the files with chunks that cannot be read")
	s.flags.BoolVar(&s.degraded, "degraded", false, "the files with chunks that lack replicas or shards, but can be read")
	s.flags.StringVar(&s.node, "chunkserver", "", "the files with a replica or shard on this chunkserver (`NODE`: its ID or address)")
	s.flags.StringVar(&s.disk, "disk", "", "with --chunkserver, only those in this data directory (`DIR`)")
	s.flags.StringVar(&s.inode, "inode", "", "the names of the file with this inode `number`")
	s.flags.StringVar(&s.chunk, "chunk", "", "the files with this chunk or shard; `ID` is as in a log, or the name of its file on a disk")
	asJSON := output.JSONFlag(c)
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		req, err := s.request(len(args))
		if err != nil {
			return err
		}
		return withCluster(ctx, "files", args, *master, func(ctx context.Context, conn *leader.Conn, below *pb.Subtree) error {
			if below != nil {
				req.Selection = &pb.FindFilesRequest_Below{Below: below}
			} else if s.node != "" {
				node, err := findNode(ctx, conn, s.node)
				if err != nil {
					return err
				}
				req.Selection = &pb.FindFilesRequest_Node{Node: node}
			}
			p := newPrinter(os.Stdout, os.Stderr, *asJSON, s.lost || s.degraded || s.node != "")
			return p.finish(receive(ctx, conn, func() (grpc.ServerStreamingClient[pb.FindFilesReply], error) {
				return pb.NewInquiriesClient(conn).FindFiles(ctx, req)
			}, p.add))
		})
	})
	return c
}

// request checks the flags. It leaves out a path or chunkserver, which only the cluster can resolve.
func (s *selection) request(operands int) (*pb.FindFilesRequest, error) {
	given := operands
	for _, chosen := range []bool{s.lost, s.degraded, s.flags.Changed("chunkserver"), s.flags.Changed("inode"), s.flags.Changed("chunk")} {
		if chosen {
			given++
		}
	}
	req := &pb.FindFilesRequest{Disk: s.disk}
	switch {
	case given != 1:
		return nil, cli.Usagef("give exactly one of PATH, --lost, --degraded, --chunkserver, --inode and --chunk")
	case s.flags.Changed("chunkserver") && s.node == "":
		return nil, cli.Usagef("--chunkserver needs an ID or address from 'distrifs status'")
	case s.flags.Changed("disk") && (s.node == "" || s.disk == ""):
		return nil, cli.Usagef("--disk needs --chunkserver, and a directory from 'distrifs status --disks'")
	case s.lost:
		req.Selection = &pb.FindFilesRequest_Lost{Lost: true}
	case s.degraded:
		req.Selection = &pb.FindFilesRequest_Degraded{Degraded: true}
	case s.flags.Changed("inode"):
		ino, err := strconv.ParseUint(s.inode, 10, 64)
		if err != nil || ino == 0 {
			return nil, cli.Usagef("--inode needs a number as 'ls -i' prints it, not %q", s.inode)
		}
		req.Selection = &pb.FindFilesRequest_Inode{Inode: ino}
	case s.flags.Changed("chunk"):
		id, name := parseChunk(s.chunk)
		if id == 0 {
			return nil, cli.Usagef("--chunk needs an ID in hexadecimal or the name of a chunk's file, not %q", s.chunk)
		}
		req.Selection, req.ChunkUuid = &pb.FindFilesRequest_Chunk{Chunk: uint64(id)}, name
	}
	return req, nil
}

// parseChunk accepts an ID, a UUID, and the path of a chunk's file, also in the quarantine. It returns
// 0 for anything else.
func parseChunk(text string) (id proto.ChunkID, name []byte) {
	if number, err := strconv.ParseUint(strings.TrimPrefix(text, "0x"), 16, 64); err == nil {
		return proto.ChunkID(number), nil
	}
	base, _, _ := strings.Cut(strings.TrimPrefix(path.Base(text), "chunk-"), ".")
	u, err := uuid.Parse(base)
	if err != nil {
		return 0, nil
	}
	id, _ = proto.ClusterID(u).ChunkOf(u) // the master checks the cluster
	return id, u[:]
}

func findNode(ctx context.Context, conn *leader.Conn, name string) (uint32, error) {
	status, err := control.Status(ctx, conn)
	if err != nil {
		return 0, err
	}
	return control.FindNode(status.Nodes, name)
}
