package fsck

import (
	"context"
	"fmt"
	"strconv"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/proto/pb"
)

// firstRequest checks the flags that apply only to the first check.
func firstRequest(compare bool, resolve string, keep uint32) (*pb.FsckRequest, error) {
	if (resolve == "") != (keep == 0) {
		return nil, cli.Usagef("--resolve and --keep must be given together")
	}
	req := &pb.FsckRequest{Compare: compare, Keep: keep}
	if resolve != "" {
		var err error
		if req.Resolve, err = strconv.ParseUint(resolve, 16, 64); err != nil || req.Resolve == 0 {
			return nil, cli.Usagef("--resolve needs a chunk ID in hexadecimal, as fsck prints it, not %q", resolve)
		}
	}
	return req, nil
}

// comparingMaster compares or resolves in the first check, and repeats the result in a later one.
type comparingMaster struct {
	*client.Client
	first      *pb.FsckRequest // nil: it has been sent
	comparison *pb.ComparisonSummary
}

func (m *comparingMaster) Fsck(ctx context.Context, repair bool, found func(*pb.FsckFinding)) (*pb.FsckSummary, error) {
	req := m.first
	if m.first = nil; req == nil {
		req = &pb.FsckRequest{}
	}
	req.Repair = repair
	summary, err := acrossFailovers(ctx, m.FsckWith, req, found)
	if err != nil {
		return nil, err
	}
	if m.comparison == nil {
		m.comparison = summary.Comparison
	}
	summary.Comparison = m.comparison
	return summary, nil
}

// skipped fails if the comparison has left chunks out.
func (m *comparingMaster) skipped() error {
	if n := m.comparison.GetSkipped(); n > 0 {
		return fmt.Errorf("%s could not be compared; run it again later (%s)", output.Chunks(n), m.comparison.Reason)
	}
	return nil
}
