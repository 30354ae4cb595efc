package sim

import (
	"cmp"
	"fmt"
	"testing"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/tools/treesync"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// oneSite runs a scene with a directory /outer/v.
func oneSite(t *testing.T, act func(v *site)) {
	stage(t, func(s *scene) {
		v := &site{s, s.mount().client, "/outer/v", "a:/outer/v"}
		s.must(v.user.MkdirAll(s.Context(), v.path, 0o755))
		act(v)
	})
}

// save takes the snapshot "s", and returns the tree.
func (s *site) save() string {
	s.must(second(s.user.CreateSnapshot(s.Context(), s.path, "s", nil)))
	return s.tree("")
}

func (s *site) restore() error {
	return second(treesync.Restore(s.Context(), s.user, s.path, "s", nil))
}

func (s *site) clone() *treesync.Clone {
	return &treesync.Clone{Client: s.user, Path: s.path, Snapshot: s.snapshots()[0]}
}

func (s *site) putAs(name string, size int64, uid, gid int) {
	s.put(name, 0, size)
	s.must(s.files().Chown(s.path+"/"+name, uid, gid))
}

func TestRestoreChecksEveryQuotaFirst(t *testing.T) {
	const size = 64 << 10
	oneSite(t, func(v *site) {
		ctx, files := v.Context(), v.files()
		v.must(cmp.Or(files.MkdirAll(v.path+"/nested/moved", 0o755), files.Mkdir(v.path+"/gone", 0o755)))
		v.putAs("gone/f", size, 7, 8)
		v.putAs("nested/moved/f", size, 0, 0)
		v.must(files.Link(v.path+"/gone/f", v.path+"/gone/link"))
		want := v.save()
		v.must(cmp.Or(files.RemoveAll(v.path+"/gone"), files.Rename(v.path+"/nested/moved", v.path+"/moved")))
		v.must(second(v.user.MakeVolume(ctx, v.path+"/nested")))
		before := v.tree("")

		// Each limit is what the restored tree needs.
		limits := []struct {
			path  string
			quota client.Quota
		}{
			{v.path, client.Quota{Bytes: new(uint64(2 * size))}},
			{v.path, client.Quota{Inodes: new(uint64(6))}},
			{"/outer", client.Quota{Bytes: new(uint64(2 * size))}},
			{"/outer", client.Quota{Scope: pb.QuotaScope_QUOTA_USER, ID: 7, Bytes: new(uint64(size))}},
			{v.path, client.Quota{Scope: pb.QuotaScope_QUOTA_GROUP, ID: 8, Bytes: new(uint64(size))}},
			{v.path + "/nested", client.Quota{Bytes: new(uint64(size))}},
			{v.path + "/nested", client.Quota{Inodes: new(uint64(3))}},
		}
		for _, l := range limits {
			limit := cmp.Or(l.quota.Bytes, l.quota.Inodes)
			*limit--
			v.must(second(v.user.SetQuota(ctx, l.path, l.quota)))
			v.wantError(v.restore(), "nothing was restored")
			v.wantSameTree("after a refusal, the volume", v.tree(""), before)
			*limit++
			v.must(second(v.user.SetQuota(ctx, l.path, l.quota)))
		}
		v.must(v.restore())
		v.wantSameTree("the restored volume", v.tree(""), want)
		if err := files.Mkdir(v.path+"/more", 0o755); proto.KindOf(err) != proto.QuotaExceeded {
			v.Errorf("after the restore, the quota gives %v", err)
		}

		v.must(files.Mkdir("/clones", 0o755))
		for bytes, kind := range map[uint64]proto.Kind{2*size - 1: proto.QuotaExceeded, 2 * size: proto.OK} {
			v.must(second(v.user.SetQuota(ctx, "/clones", client.Quota{Bytes: &bytes, Inodes: new(uint64(7))})))
			if err := v.clone().Check(ctx, "/clones"); proto.KindOf(err) != kind {
				v.Errorf("a clone under a limit of %d bytes: %v", bytes, err)
			}
		}
	})
}

// No order of these steps would stay within the quotas.
func TestRestoreThatAddsNothingWorksOverQuota(t *testing.T) {
	oneSite(t, func(v *site) {
		ctx, files := v.Context(), v.files()
		for i, name := range []string{"rewritten", "replaced", "a", "b"} {
			v.putAs(name, chunkSize+5000, i, i)
		}
		v.put("sparse", 3*chunkSize, 10)
		want := v.save()
		v.put("rewritten", 10, 10)
		v.must(cmp.Or(files.Remove(v.path+"/replaced"), files.Chown(v.path+"/a", 3, 3), files.Chown(v.path+"/b", 2, 2)))
		v.putAs("replaced", chunkSize+5000, 1, 1)
		v.put("sparse", chunkSize, 10)
		v.put("sparse", 5*chunkSize, 10)
		held, err := files.Open(v.path + "/replaced") // it counts until it is closed
		v.must(err)
		defer held.Close()
		one := new(uint64(1))
		v.must(second(v.user.SetQuota(ctx, v.path, client.Quota{Bytes: one, Inodes: one})))
		for id := range uint32(4) {
			v.must(second(v.user.SetQuota(ctx, v.path, client.Quota{Scope: pb.QuotaScope_QUOTA_USER, ID: id, Bytes: one, Inodes: one})))
		}
		v.must(v.restore())
		v.wantSameTree("the restored volume", v.tree(""), want)
	})
}

func TestRestoreAndCloneKeepPolicies(t *testing.T) {
	oneSite(t, func(v *site) {
		ctx, files := v.Context(), v.files()
		set := func(name string, replicas uint8) {
			var policy *proto.Policy
			if replicas != 0 {
				policy = &proto.Policy{Replicas: replicas, MinReplicas: 1}
			}
			v.must(second(v.user.SetPolicy(ctx, v.path+"/"+name, policy, false)))
		}
		names := []string{".", "kept", "d", "d/older", "d/inherits", "d/empty", "d/sub", "d/default", "d/default/f"}
		policies := func(top string) (all string) {
			for _, name := range names {
				reply, err := v.user.Policy(ctx, top+"/"+name)
				v.must(err)
				all += fmt.Sprintln(name, proto.PolicyOf(reply.Policy), reply.IsDefault)
			}
			return all
		}
		set(".", 1)
		v.must(cmp.Or(files.MkdirAll(v.path+"/d/default", 0o755), files.Mkdir(v.path+"/kept", 0o755)))
		v.put("d/older", 0, 10)
		set("d", 3)
		set("d/default", 0)
		v.must(files.Mkdir(v.path+"/d/sub", 0o755))
		v.put("d/inherits", 0, 10)
		v.put("d/default/f", 0, 10)
		v.put("d/empty", 0, 0)
		set("d/empty", 2)
		v.save()
		v.put("kept/new", 0, 10)
		set("kept", 2) // a restore does not undo this
		want := policies(v.path)

		v.must(files.RemoveAll(v.path + "/d"))
		dest, err := v.user.Mkdir(ctx, root, proto.RootInode, "clone", 0o700)
		v.must(err)
		v.must(v.clone().Fill(ctx, proto.RootInode, dest.Inode))
		v.wantSameTree("the clone", policies("/clone"), want)
		v.must(v.restore())
		v.wantSameTree("the restored volume", policies(v.path), want)
	})
}
