package snapshot

import (
	"fmt"
	"io"
	"os"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/proto/pb"
)

// warnAffected names the files of a new snapshot that a dead client was writing to chunkservers that
// are down.
func warnAffected(w io.Writer, reply *pb.CreateSnapshotReply) {
	if reply.GetAffectedCount() == 0 {
		return
	}
	fmt.Fprintf(w, "warning: a client died while it wrote %s to chunkservers that are down; the snapshot %s cannot be read there until they return:\n",
		output.Counted(uint64(reply.AffectedCount), "file"), output.Printable(reply.Snapshot.GetName()))
	for _, f := range reply.Affected {
		note := ""
		if f.Short {
			note = fmt.Sprintf(": the snapshot has its first %s, and lacks any appends that were synced after them", output.Counted(f.Size, "byte"))
		}
		fmt.Fprintf(w, "  %s%s\n", output.Printable(string(f.Path)), note)
	}
	if more := int(reply.AffectedCount) - len(reply.Affected); more > 0 {
		fmt.Fprintf(w, "  and %s more\n", output.Count(uint64(more)))
	}
}

// warnShort precedes the use of a snapshot that may lack synced appends.
func warnShort(s *pb.SnapshotEntry) {
	if s.ShortFiles > 0 {
		fmt.Fprintf(os.Stderr, "warning: the snapshot %s may lack synced appends to %s, whose writer and chunkservers were down when it was taken\n",
			output.Printable(s.Name), output.Counted(uint64(s.ShortFiles), "file"))
	}
}

// Saved implements treesync.Progress.
func (p *progress) Saved(reply *pb.CreateSnapshotReply) {
	if reply.AffectedCount > 0 {
		p.line.End()
		warnAffected(os.Stderr, reply)
	}
}
