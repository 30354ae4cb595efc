package volume

import (
	"context"
	"fmt"
	"path"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/confirm"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/volumepath"
	"github.com/distrifs/distrifs/proto"
)

// confirmRemoval says what 'volume remove' is about to destroy.
func (v *invocation) confirmRemoval(ctx context.Context) error {
	if err := remote.RefuseSymlink(ctx, v.client, v.at); err != nil {
		return err
	}
	attr, err := v.client.Lstat(ctx, v.at.Path)
	if err != nil {
		return err
	}
	if base := path.Base(v.at.Path); attr.Inode == v.client.Root() || base == "." || base == ".." {
		return nil // the removal refuses these
	}
	loss, err := v.client.PreviewLoss(ctx, v.at.Path, nil)
	names, bytes, fate := loss.GetNames(), loss.GetBytes(), " for good"
	switch keep := time.Duration(loss.GetTrash().GetKeepNs()); {
	case err != nil:
		return err
	case keep > 0:
		fate = "; the trash keeps them for " + proto.FormatDuration(keep) + ", if it has room"
	}
	if names == 0 {
		return nil
	}
	return confirm.Destruction(ctx, v.yes, v.at.Master, fmt.Sprintf("this deletes the volume %s with its %s (%s)%s",
		volumepath.Name(v.at), output.Counted(names, "name"), humanize.IBytes(bytes), fate))
}
