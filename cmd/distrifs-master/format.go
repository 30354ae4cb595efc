package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/cmd/internal/service"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta"
	"github.com/distrifs/distrifs/meta/wal"
)

var storage = service.Storage{
	IsFormatted: isFormatted,
	Remedy:      "run 'distrifs init' or 'distrifs join' for it, or for an open cluster distrifs-master --format --secure=false",
}

// isFormatted reports whether dir holds a master's state, or the credentials by which init or join
// have declared it a master's.
func isFormatted(dir string) (bool, error) {
	_, err := os.Stat(filepath.Join(dir, "credentials", "master.pem"))
	if !errors.Is(err, fs.ErrNotExist) {
		return err == nil, err
	}
	return wal.HoldsState(disk.OS, dir)
}

// format creates a cluster, or joins one, and stops without serving.
func (o *options) format(log *slog.Logger) error {
	return storage.Format(os.Stdout, func(string) error {
		listener, err := listen(o.listen) // the group must not record an address that cannot be served
		if err != nil {
			return err
		}
		defer listener.Close()
		if o.advertise, err = cli.Advertised(cmp.Or(o.advertise, o.listen), listener); err != nil {
			return err
		}
		master, err := meta.Open(context.Background(), o.config(log))
		if err != nil {
			return err
		}
		return master.Close()
	}, o.dir)
}

// owner is the value of --root-owner.
type owner struct{ uid, gid uint32 }

func (o *owner) String() string { return fmt.Sprintf("%d:%d", o.uid, o.gid) }
func (o *owner) Type() string   { return "UID:GID" }
func (o *owner) Set(text string) error {
	user, group, _ := strings.Cut(text, ":")
	uid, uidErr := strconv.ParseUint(user, 10, 32)
	gid, gidErr := strconv.ParseUint(group, 10, 32)
	if uidErr != nil || gidErr != nil || uid == 1<<32-1 || gid == 1<<32-1 {
		return errors.New("expected a numeric user and group, such as 0:0")
	}
	o.uid, o.gid = uint32(uid), uint32(gid)
	return nil
}
