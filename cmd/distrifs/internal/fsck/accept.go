package fsck

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/proto/pb"
)

const maxNamedFiles = 5

// acceptedLoss says what --accept would give up, or returns "" if it has nothing to accept.
func acceptedLoss(ctx context.Context, m master) (string, error) {
	var files []string
	chunks := map[uint64]bool{}
	_, err := m.Fsck(ctx, false, func(f *pb.FsckFinding) {
		if f.Kind != pb.FsckKind_FSCK_LOST || f.BeyondAccept {
			return
		}
		chunks[f.Chunk] = true
		if name := output.Printable(cmp.Or(f.Path, "(no name)")); len(files) <= maxNamedFiles && !slices.Contains(files, name) {
			files = append(files, name)
		}
	})
	if err != nil || len(chunks) == 0 {
		return "", err
	}
	if len(files) > maxNamedFiles {
		files[maxNamedFiles] = "and others that 'distrifs fsck' lists"
	}
	return fmt.Sprintf("%s will continue with older data or zeros, in %s; newer data on chunkservers that are down is lost for good",
		output.Chunks(uint64(len(chunks))), strings.Join(files, ", ")), nil
}
