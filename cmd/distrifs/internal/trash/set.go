package trash

import (
	"context"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/confirm"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/volumepath"
	"github.com/distrifs/distrifs/proto/pb"
)

func set(ctx context.Context, v *invocation) error {
	if err := v.confirmSetting(ctx); err != nil {
		return err
	}
	reply, err := v.client.SetTrash(ctx, v.path.Path, v.keep, uint64(v.max))
	if err != nil {
		return err
	}
	volumepath.Announce(v.path, reply.Made)
	if v.keep == 0 && !reply.Made && !v.asJSON {
		volumepath.SuggestDissolving(ctx, v.client, v.path)
	}
	return v.report(v.describe(v.keep, uint64(v.max)), map[string]any{"keep_seconds": v.keep.Seconds(), "max_bytes": uint64(v.max)})
}

// lowers reports whether the new setting keeps less than the present one.
func (v *invocation) lowers(present *pb.TrashSetting) bool {
	limit := present.GetMaxBytes()
	return v.keep < time.Duration(present.GetKeepNs()) || present.GetKeepNs() > 0 && v.max > 0 && (limit == 0 || uint64(v.max) < limit)
}

func (v *invocation) confirmSetting(ctx context.Context) error {
	loss, err := v.client.PreviewLoss(ctx, v.path.Path, &pb.TrashSetting{KeepNs: int64(v.keep), MaxBytes: uint64(v.max)})
	if err != nil || loss.Names == 0 && !v.lowers(loss.Trash) {
		return err
	}
	if err := remote.RefuseSymlink(ctx, v.client, v.path); err != nil || loss.Names == 0 {
		return err
	}
	return confirm.Destruction(ctx, v.yes, v.path.Master, fmt.Sprintf("this setting deletes %s (%s) from the trash of %s for good, now or within minutes",
		output.Counted(loss.Names, "name"), humanize.IBytes(loss.Bytes), volumepath.Name(v.path)))
}
