package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/distrifs/distrifs/proto"
)

// replacedFile is a synced file that a client has replaced shortly before a blackout, as editors do:
// it writes a new file and renames it over the old one, or saves it in place, without a sync.
type replacedFile struct {
	name     string
	old, new content
}

// replaceFile does that through a new client, which stays.
func (c *cluster) replaceFile(random *rand.Rand) (r replacedFile, err error) {
	m, err := c.mount()
	if err != nil {
		return r, err
	}
	ctx := context.Background()
	r = replacedFile{c.uniqueName("replaced"), content{{1 + random.Int64N(20_000), 1}}, content{{1 + random.Int64N(20_000), 2}}}
	inPlace := coin(random)
	for _, version := range []content{r.old, r.new} {
		if inPlace && version[0] == r.new[0] {
			f, err := m.client.Create(ctx, r.name)
			if err == nil {
				err = errors.Join(writeRun(f, version[0], 0), f.Close())
			}
			if err != nil {
				return r, err
			}
			break
		}
		f, err := m.client.Create(ctx, r.name+".new")
		if err != nil {
			return r, err
		}
		err = writeRun(f, version[0], 0)
		if version[0] == r.old[0] || coin(random) { // otherwise it is renamed while its data is buffered
			err = errors.Join(err, c.closeSomehow(m, f, random))
		}
		if _, renameErr := m.client.Rename(ctx, root, proto.RootInode, r.name+".new", proto.RootInode, r.name, 0); err != nil || renameErr != nil {
			return r, errors.Join(err, renameErr)
		}
		if version[0] == r.old[0] {
			if err := m.client.SyncDir(ctx, proto.RootInode); err != nil {
				return r, err
			}
		}
	}
	time.Sleep(time.Duration(random.Int64N(int64(300 * time.Millisecond))))
	return r, nil
}

func (r replacedFile) verify(reader *mount) error {
	attr, err := reader.client.Stat(context.Background(), r.name)
	if err != nil {
		return fmt.Errorf("%s was replaced: %w", r.name, err)
	}
	errs := []error{reader.expect(attr.Inode, r.old), reader.expect(attr.Inode, r.new)}
	if slices.Contains(errs, nil) {
		return nil
	}
	return fmt.Errorf("%s has neither its old nor its new content: %w", r.name, errors.Join(errs...))
}
