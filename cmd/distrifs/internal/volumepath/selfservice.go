package volumepath

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"strings"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/login"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/selfservice"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto"
)

// WithOrThroughMount is With for a command that a user without credentials can run through a mount.
// viaMount may be nil.
func WithOrThroughMount(ctx context.Context, verb, path, master string, use remote.Use,
	fn func(*client.Client, remote.Location) error, viaMount func(*selfservice.Mount, remote.Location) error) error {
	locations, err := remote.ParseAll([]string{path}, master, use|remote.Follow)
	if err != nil {
		return err
	}
	return remote.WithConnections(verb, func(conns *remote.Connections) error {
		c, at, err := conns.Open(ctx, locations[0])
		if err == nil {
			return fn(c, at)
		} else if viaMount == nil {
			return err
		}
		return ThroughMount(ctx, at, use|remote.Follow, err, viaMount)
	})
}

// ThroughMount calls fn with the mount that a location is in, after the command has failed to get
// there itself. It returns that failure if the mount is no remedy: the cluster is down, or the user
// has named credentials that do not work.
func ThroughMount(ctx context.Context, at remote.Location, use remote.Use, failure error,
	fn func(*selfservice.Mount, remote.Location) error) error {
	named, kind := login.From(ctx).Dir, proto.KindOf(failure)
	if ctx.Err() != nil || kind == proto.Unavailable || kind == proto.Timeout ||
		named != "" && named != auth.None && !errors.Is(failure, fs.ErrPermission) {
		return failure
	}
	if at = findInMounts(ctx, at, use); !at.IsInMount() {
		return failure
	}
	m, path, err := selfservice.Open(ctx, at.Text, use&remote.Follow != 0)
	if at.Path = path; err == nil {
		defer m.Close()
		err = fn(m, at)
	}
	return err
}

// findInMounts is Localize with any mount. It asks them, because only the master knows where an
// export or a bind mount begins.
func findInMounts(ctx context.Context, at remote.Location, use remote.Use) remote.Location {
	for _, dir := range remote.MountsOf(at) {
		m, _, err := selfservice.Open(ctx, dir, true)
		if err != nil {
			continue
		}
		at = Localize(m, at, use)
		m.Close()
		if at.IsInMount() {
			break
		}
	}
	return at
}

// Localize returns a remote location as a path in a mount, or unchanged if the user cannot use it
// there.
func Localize(m *selfservice.Mount, at remote.Location, use remote.Use) remote.Location {
	name, err := m.Local(at.Path)
	if err != nil || at.IsInMount() || strings.Contains(at.Path+"/", "/../") { // Local has cleaned it
		return at
	}
	if at.IsDir || strings.HasSuffix(at.Path, "/.") {
		name += "/"
	}
	if _, err := os.Lstat(name); errors.Is(err, fs.ErrPermission) {
		return at
	}
	if local, _ := remote.InMount(remote.Parse(name, ""), use); local.IsInMount() && local.SharesMaster(at) {
		return local
	}
	return at
}
