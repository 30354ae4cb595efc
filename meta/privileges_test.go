package meta

import (
	"testing"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestPrivilegesAreLogged(t *testing.T) {
	inCluster(t, 1, Config{}, func(c *cluster) {
		t, one := c.t, c.connect(&pb.Hello{})
		_, err := one.api().Mkdir(t.Context(), &pb.MkdirRequest{Caller: capableUser(one), Parent: 1, Name: []byte("d")})
		one.vanish()
		c.crash(0)
		if a := must[*pb.AttrReply](t)(invoke[pb.AttrReply](t.Context(), c.master, pb.Master_Lookup_FullMethodName, &pb.LookupRequest{Parent: 1, Name: []byte("d")})).Attr; err != nil || a.Uid != 4000 {
			t.Errorf("mkdir: %v; after replay the owner is %d", err, a.Uid)
		}
	})
}

func TestCreateOpensAnExistingFileWithoutPrivileges(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		defer one.vanish()
		one.file("f")
		_, err := one.api().Create(c.t.Context(), &pb.CreateRequest{Caller: capableUser(one), Parent: 1, Name: []byte("f"), Open: true, Truncate: true})
		wantKind(c.t, err, proto.Access)
	})
}

func capableUser(c *client) *pb.Caller {
	who := c.changes()
	who.Uid, who.Gid, who.Privileges = 4000, 4000, uint32(proto.PrivilegeAccess)
	return who
}

// Whoever has a file open for writing takes its set-id bits by writing, whatever its mode has
// become: a session that has it open may say so for him.
func TestWritersTakeSetIDsOfWhatTheyHaveOpen(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		t := c.t
		one, other := c.connect(&pb.Hello{}), c.connect(&pb.Hello{})
		defer one.vanish()
		defer other.vanish()
		f := one.file("f")
		mode := uint32(0o6755)
		must[*pb.AttrReply](t)(one.api().SetAttr(t.Context(), &pb.SetAttrRequest{Caller: one.changes(), Inode: f.Attr.Inode, Mode: &mode}))
		drop := func(who *client) (*pb.AttrReply, error) {
			who.uid = 1000
			return who.api().SetAttr(t.Context(), &pb.SetAttrRequest{Caller: who.changes(), Inode: f.Attr.Inode, DropSetIds: true})
		}
		_, err := drop(other)
		wantKind(t, err, proto.Access)
		if a := must[*pb.AttrReply](t)(drop(one)).Attr; a.Mode&0o7777 != 0o755 {
			t.Errorf("mode %o", a.Mode)
		}
	})
}
