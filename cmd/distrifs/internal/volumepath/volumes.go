package volumepath

import (
	"context"
	"errors"
	"slices"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// EachVolume calls fn with the paths of the volumes at or below a directory, in order. It leaves
// out those whose features are known not to be wanted. A failure does not stop the others, and a
// volume that has been removed meanwhile is none.
func EachVolume(ctx context.Context, c *client.Client, dir string, wanted func(*pb.VolumeFeatures) bool, fn func(path string) error) error {
	volumes, err := c.Volumes(ctx, dir, false)
	errs := []error{err}
	slices.SortFunc(volumes, func(a, b *pb.VolumeInfo) int { return slices.Compare(a.Path, b.Path) })
	for _, v := range volumes {
		if v.Features != nil && !wanted(v.Features) {
			continue
		}
		switch err := fn(string(v.Path)); proto.KindOf(err) {
		case proto.OK, proto.NotFound:
		case proto.Unavailable, proto.Timeout, proto.Interrupted:
			return errors.Join(append(errs, err)...)
		default:
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
