package sim

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

// G4: whether a call fails depends on the changes that another client has not written back yet.
func TestCallsSeePendingChangesOfTheirDirectory(t *testing.T) {
	testsize.Long(t)
	type call func(*scene, *client.Client, proto.InodeID) error
	user := client.Cred{UID: 1000, GID: 1000}
	chmod := func(mode uint32) call {
		return func(s *scene, c *client.Client, dir proto.InodeID) error {
			return second(c.SetAttr(s.Context(), root, dir, client.SetAttr{Mode: &mode}))
		}
	}
	mkdir := func(s *scene, c *client.Client, dir proto.InodeID) error {
		return second(c.Mkdir(s.Context(), root, dir, "new", 0o777))
	}
	lookup := func(s *scene, c *client.Client, dir proto.InodeID) error {
		return second(c.Lookup(s.Context(), user, dir, "new"))
	}
	tmpfile := func(s *scene, c *client.Client, dir proto.InodeID) error {
		return second(c.CreateUnnamed(s.Context(), user, dir, 0o600, unix.O_RDWR))
	}
	for _, c := range []struct {
		name          string
		mode          uint32
		change, check call
		want          proto.Kind
	}{
		{"a lookup after mkdir", 0o777, mkdir, lookup, proto.OK},
		{"a lookup after chmod 777", 0o700, chmod(0o777), lookup, proto.NotFound},
		{"a lookup after chmod 700", 0o777, chmod(0o700), lookup, proto.Access},
		{"O_TMPFILE after chmod 777", 0o700, chmod(0o777), tmpfile, proto.OK},
		{"O_TMPFILE after chmod 700", 0o777, chmod(0o700), tmpfile, proto.Access},
	} {
		for _, noLeases := range []bool{false, true} {
			stage(t, func(s *scene) {
				p := &process{host: "other", network: s.c.network}
				defer p.kill()
				opts := s.c.clientOptions(p, client.DefaultIOTimeout)
				opts.NoLeases, opts.PermissionsChecked = noLeases, false
				other, err := client.Dial(s.Context(), s.c.group.addresses(nil), opts)
				s.must(err)
				defer other.Close()

				holder := s.mount()
				dir, err := holder.client.Mkdir(s.Context(), root, proto.RootInode, "dir", c.mode)
				s.must(err)
				for _, name := range []string{"a", "b", "c", "d"} { // until it has reserved inodes
					s.must(second(holder.client.Mkdir(s.Context(), root, dir.Inode, name, 0o777)))
					time.Sleep(100 * time.Millisecond)
				}
				s.part(holder, true)
				s.must(c.change(s, holder.client, dir.Inode))
				time.AfterFunc(leaseTime/10, func() { s.part(holder, false) })
				if err := c.check(s, other, dir.Inode); proto.KindOf(err) != c.want {
					t.Errorf("%s, without leases: %v: got %v, want %v", c.name, noLeases, err, c.want)
				}
			})
		}
	}
}
