package driver

import (
	"errors"
	"fmt"
	"os"
	"path"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"

	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
)

func TestVolumeOnTwoNodes(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	a, _, _ := s.newNode("a")
	b, _, _ := s.newNode("b")
	req := request("pvc-1", 8*mib)
	req.Parameters = map[string]string{"directory": export + "/fast", "replicas": "2", "inodes": "100", "mode": "2775", "csi.storage.k8s.io/pvc/name": "x"}
	id, other := s.create(req), s.create(request("pvc-2", mib))
	if id != "/k8s/fast/pvc-1/data" {
		t.Errorf("the volume id is %s", id)
	}
	onA, onB, readOnly := a.publish(id, "pod1", false), b.publish(id, "pod2", false), a.publish(id, "pod3", true)
	s.Shell(a.publish(other, "pod4", false), "echo secret >other")

	s.expect(onA, "ls -A; stat -c %a .; head -c 4M /dev/zero >file; sync file", "2775")
	s.expect(onB, "stat -c %s file; df --output=size,itotal . | tail -1", "4194304 8192 100")
	s.refuses(readOnly, "touch new", "Read-only file system")
	s.expect(onA, "findmnt -no OPTIONS . | grep -o nosuid,nodev; findmnt -no OPTIONS "+readOnly+" | grep -o ^ro,nosuid,nodev", "nosuid,nodev ro,nosuid,nodev")
	if reply, err := s.Policy(id + "/file"); err != nil || reply.Policy.Replicas != 2 {
		t.Errorf("the policy is %v, %v", reply, err)
	}
	wantCode(t, "publishing again as writable", a.bind(id, "pod3", false), codes.AlreadyExists, "ro")
	wantCode(t, "publishing over another volume", a.bind(other, "pod1", false), codes.AlreadyExists, id)
	wantCode(t, "unstaging under a pod", a.unstage(id), codes.FailedPrecondition, "still published")

	// A pod sees neither the driver's record nor the snapshots of enclosing volumes.
	s.Tool("snapshot", "create", ":"+export, "all").Must()
	s.expect(onA, "find . $(ls -d .snapshots 2>/dev/null) -type f; getfattr -d -m trusted .", "./file")
	s.expect(a.path("pod4"), "setpriv --reuid 1000 --regid 1000 --clear-groups sh -c 'touch mine; cat other'", "secret")

	const fill = "dd if=/dev/zero of=more bs=1M count=6 conv=fsync status=none"
	s.refuses(onB, fill, "Disk quota exceeded")
	for _, bytes := range []int64{16 * mib, 16 * mib, 2 * mib} {
		reply, err := s.ControllerExpandVolume(s.ctx(), &csi.ControllerExpandVolumeRequest{VolumeId: id, CapacityRange: &csi.CapacityRange{RequiredBytes: bytes}})
		if err != nil || reply.CapacityBytes != 16*mib || reply.NodeExpansionRequired {
			t.Fatalf("expanding to %d: %v, %v", bytes, reply, err)
		}
	}
	s.Shell(onB, fill)
	cluster.Until(t, cluster.StopLimit, "the statistics have the files", func() error {
		stats, err := a.NodeGetVolumeStats(s.ctx(), &csi.NodeGetVolumeStatsRequest{VolumeId: id, VolumePath: onA})
		check(t, err)
		if bytes, inodes := stats.Usage[0], stats.Usage[1]; bytes.Total != 16*mib || bytes.Used != 10*mib || bytes.Available != 6*mib || inodes.Total != 100 || inodes.Used != 4 {
			return fmt.Errorf("they are %v", stats)
		}
		return nil
	})

	// Unstaging saves what was not synced, although a stray process keeps the mount alive.
	stray := s.Command("/", "sh", "-c", `cd "$0" && echo last >unsynced && umount -l "$0" && touch "$0/left" && exec sleep 600`, onB)
	cluster.Until(t, cluster.StartLimit, "the mount is detached", func() error {
		if _, mounted, _ := mounts.At(onB); mounted {
			return errors.New(stray.Output())
		}
		return os.Remove(onB + "/left")
	})
	b.release(id, "pod2")
	stray.Kill()
	if sessions := s.Tool("sessions").Must(); strings.Contains(sessions, b.staging(id)) || !strings.Contains(sessions, a.staging(id)) {
		t.Errorf("the sessions after unstaging on b:\n%s", sessions)
	}
	s.expect(onA, "cat unsynced", "last")

	identities := s.Tool("identities", "list").Must()
	if n := strings.Count(identities, "client-"); n != 3 || !strings.Contains(identities, "client-b") {
		t.Errorf("want one identity for each host:\n%s", identities)
	}
}

func TestEachPersistentVolumeHasItsOwnOptions(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	h, _, plugin := s.newNode("a")
	id := s.create(request("shared", 8*mib))
	for range 2 { // as after a restart of the kubelet
		check(t, h.publishAs(withFlags("ro"), id, "reader", false))
		check(t, h.publishAs(withFlags(), id, "writer", false))
		check(t, h.publishAs(withFlags("noexec,ro", "io-timeout=7s"), id, "other", false))
		check(t, h.publishAs(withFlags("ro"), id, "reader2", false))
	}
	plugin.serves(3)
	s.Shell(h.path("writer"), "echo precious >f")
	for _, name := range []string{"reader", "other", "reader2"} {
		s.refuses(h.path(name), "rm f", "Read-only file system")
	}
	const settings = "findmnt -no OPTIONS . | grep -c noexec; getfattr --only-values -n system.distrifs.mount . | grep -Eo '(io-timeout|memory-limit)=[^,]*'"
	s.expect(h.path("other"), settings, "1 io-timeout=7s memory-limit=256MiB")

	next := h.startPlugin("--mount-memory", "128").ready()
	plugin.terminate().exits()
	s.expect(h.path("other"), settings, "1 io-timeout=7s memory-limit=128MiB")
	h.release(id, "reader", "writer", "other", "reader2")
	next.serves(0)
}

func TestSnapshotFitsAClaimLikeItsSource(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	h, _, _ := s.newNode("a")
	s.Tool("trash", "set", ":"+export, "--keep", "1h").Must()
	like := func(name string, bytes int64, inodes string) *csi.CreateVolumeRequest {
		req := request(name, bytes)
		req.Parameters = map[string]string{"inodes": inodes}
		return req
	}
	id := s.create(like("full", 4*mib, "4"))
	s.Shell(h.publish(id, "full", false), "head -c 3M /dev/zero >a; touch b; sync a")
	s.Tool("quota", "set", ":"+path.Dir(id), "--bytes", "2M").Must()
	snapshot := s.snapshot(id, "snap")
	s.Tool("quota", "set", ":"+path.Dir(id), "--bytes", "8M").Must()
	if list, err := s.ListSnapshots(s.ctx(), &csi.ListSnapshotsRequest{SnapshotId: snapshot}); err != nil || list.Entries[0].Snapshot.SizeBytes != 2*mib {
		t.Errorf("the snapshot is %v, %v", list, err)
	}

	_, err := s.try(fromSnapshot(like("small", mib, "4"), snapshot))
	wantCode(t, "too few bytes", err, codes.OutOfRange, "3145728 bytes")
	_, err = s.try(fromSnapshot(like("small", 2*mib, "3"), snapshot))
	wantCode(t, "too few inodes", err, codes.OutOfRange, "4 inodes")
	dir := h.publish(s.create(fromSnapshot(like("restored", 2*mib, "4"), snapshot)), "restored", false)
	s.expect(dir, "stat -c %s a b; df --output=size,itotal . | tail -1", "3145728 0 2048 4")
	s.create(fromVolume(like("smaller", 3*mib, "4"), id))
	s.wantEmptyTrash(export)
	if left := s.Tool("ls", "-a", ":"+export).Must(); strings.Contains(left, "discarded") || strings.Contains(left, "small\n") {
		t.Errorf("the export has %q", left)
	}
}

// wantEmptyTrash also wants it to be on.
func (s *site) wantEmptyTrash(dir string) {
	s.t.Helper()
	setting, err := s.Client().ListTrash(s.ctx(), dir, func(e *pb.TrashEntry) error { return fmt.Errorf("it has %v", e) })
	if err != nil || setting.GetKeepNs() == 0 {
		s.t.Errorf("the trash of %s, with the setting %v: %v", dir, setting, err)
	}
}

func fromSnapshot(req *csi.CreateVolumeRequest, id string) *csi.CreateVolumeRequest {
	req.VolumeContentSource = &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Snapshot{Snapshot: &csi.VolumeContentSource_SnapshotSource{SnapshotId: id}}}
	return req
}

func fromVolume(req *csi.CreateVolumeRequest, id string) *csi.CreateVolumeRequest {
	req.VolumeContentSource = &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Volume{Volume: &csi.VolumeContentSource_VolumeSource{VolumeId: id}}}
	return req
}

func (s *site) snapshot(id, name string) string {
	s.t.Helper()
	reply, err := s.CreateSnapshot(s.ctx(), &csi.CreateSnapshotRequest{SourceVolumeId: id, Name: name})
	check(s.t, err)
	return reply.Snapshot.SnapshotId
}

func TestSnapshotsClonesAndTrash(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	h, _, _ := s.newNode("a")
	s.Tool("trash", "set", ":"+export, "--keep", "1h").Must()
	id := s.create(request("source", 8*mib))
	dir := h.publish(id, "source", false)
	s.Shell(dir, "mkdir d; echo old >d/f; ln d/f link; head -c 2M /dev/zero >big; chown 7:8 .; chmod 750 .")
	snapshot := s.snapshot(id, "snap")
	s.Shell(dir, "echo new >d/f")

	const look = "cat link; stat -c %h link; stat -c %u:%g:%a .; ls -A"
	cloned := s.create(fromVolume(request("clone", 8*mib), id))
	s.expect(h.publish(cloned, "clone", false), look+"; echo mine >link; mkdir inner", "new 2 7:8:750 big d link")
	s.expect(dir, "cat link", "new")
	_, err := s.try(fromSnapshot(request("clone", 8*mib), snapshot))
	wantCode(t, "the name of a clone with another source", err, codes.AlreadyExists, "source")
	_, err = s.try(fromVolume(request("small", mib), id))
	wantCode(t, "a clone that is too small", err, codes.OutOfRange, "does not fit")

	// The snapshot outlives its volume, as a source and as a static volume.
	h.release(id, "source")
	s.remove(id)
	_, err = h.NodeStageVolume(s.ctx(), &csi.NodeStageVolumeRequest{VolumeId: id, StagingTargetPath: h.staging(id), VolumeCapability: manyWriters})
	wantCode(t, "staging a deleted volume", err, codes.NotFound, "source")
	if again := s.snapshot(id, "snap"); again != snapshot {
		t.Errorf("the repeated snapshot is %s, not %s", again, snapshot)
	}
	restored := s.create(fromSnapshot(request("restored", 8*mib), snapshot))
	s.expect(h.publish(restored, "restored", false), look, "old 2 7:8:750 big d link")
	direct := h.publish(snapshot, "direct", false)
	s.expect(direct, look, "old 2 7:8:750 big d link")
	s.refuses(direct, "touch new", "Read-only file system")
	_, err = h.NodeGetVolumeStats(s.ctx(), &csi.NodeGetVolumeStatsRequest{VolumeId: snapshot, VolumePath: direct})
	check(t, err)
	h.release(snapshot, "direct")
	for range 2 {
		_, err = s.DeleteSnapshot(s.ctx(), &csi.DeleteSnapshotRequest{SnapshotId: snapshot})
		check(t, err)
	}
	h.release(cloned, "clone")
	s.Tool("quota", "set", ":"+cloned+"/inner", "--bytes", "1M").Must() // which does not stop the driver
	s.remove(cloned)
	if left := s.names(export); left != "restored" {
		t.Errorf("the export has %q", left)
	}

	for volume, want := range map[string]string{id: "new", cloned: "mine"} {
		s.Tool("trash", "restore", ":"+volume).Must()
		s.expect(h.publish(volume, "back-"+want, false), "cat d/f", want)
	}
	s.Tool("fsck").Must()
}

func TestCloneSurvivesItsController(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	id := s.create(request("source", 64*mib))
	c := s.Client()
	s.Tool("trash", "set", ":"+export, "--keep", "1h").Must()
	const files = 1500
	for n := range files {
		check(t, c.MkdirAll(s.ctx(), fmt.Sprintf("%s/%d/%d", id, n%10, n), 0o755))
	}
	req := fromVolume(request("clone", 64*mib), id)
	go s.CreateVolume(s.ctx(), req)
	cluster.Until(t, cluster.StartLimit, "the clone has begun", func() error { _, err := c.Stat(s.ctx(), "/k8s/clone/draft/data/0"); return err })
	s.controller.kill()
	if left := s.names("/k8s/clone"); left != "draft" {
		t.Logf("the clone was not interrupted: %s", left)
	}
	s.startController()
	cloned := s.create(req)
	s.wantEmptyTrash(export)
	s.wantEmptyTrash(cloned)
	if info, err := c.Volume(s.ctx(), cloned); err != nil || info.Volume.Directories != files+12 {
		t.Errorf("the clone is %v, %v", info, err)
	}
	if list, err := c.Snapshots(s.ctx(), path.Dir(id), false); err != nil || len(list.Snapshots) > 0 {
		t.Errorf("the source has the snapshots %v, %v", list, err)
	}
}

func TestStaticVolumesAndBadRequests(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	h, _, _ := s.newNode("a")
	const static = "/k8s/sets, old/data"
	s.Tool("mkdir", "-p", ":"+static, ":/private").Must()
	s.Shell(h.publish(static, "static", false), "echo kept >f; ln -s /k8s up")
	_, err := s.DeleteVolume(s.ctx(), &csi.DeleteVolumeRequest{VolumeId: static})
	wantCode(t, "deleting a static volume", err, codes.FailedPrecondition, "did not make")
	_, err = s.CreateSnapshot(s.ctx(), &csi.CreateSnapshotRequest{SourceVolumeId: static, Name: "s"})
	wantCode(t, "a snapshot of a plain directory", err, codes.FailedPrecondition, "volume create")
	s.Tool("volume", "create", ":"+static).Must()
	copied := s.create(fromSnapshot(request("../../odd name", mib), s.snapshot(static, "s")))
	s.expect(h.publish(copied, "copy", false), "ls -A; cat f", "f up kept")
	s.remove(copied)

	for id, want := range map[string]codes.Code{
		"/private": codes.PermissionDenied, "/k8s/../private": codes.NotFound, "k8s": codes.NotFound,
		"/k8s/absent": codes.NotFound, static + "/f": codes.NotFound, static + "/up": codes.NotFound,
	} {
		_, err := h.NodeStageVolume(s.ctx(), &csi.NodeStageVolumeRequest{VolumeId: id, StagingTargetPath: h.staging("bad"), VolumeCapability: manyWriters})
		wantCode(t, "staging "+id, err, want, "")
	}
	_, err = h.NodeStageVolume(s.ctx(), &csi.NodeStageVolumeRequest{VolumeId: static, StagingTargetPath: h.staging("bad"), VolumeCapability: withFlags("nonsense")})
	wantCode(t, "an unknown mount option", err, codes.Internal, "nonsense")

	before := s.names(export)
	for _, bad := range []struct {
		name, key, value string
		code             codes.Code
		text             string
	}{
		{"x", "replica", "2", codes.InvalidArgument, "unknown"},
		{"x", "replicas", "0", codes.InvalidArgument, "1 to 8"},
		{"x", "minReplicas", "9", codes.InvalidArgument, "1 to 8"},
		{"x", "erasure", "4", codes.InvalidArgument, "4+2"},
		{"x", "after", "1h", codes.InvalidArgument, "erasure"},
		{"x", "mode", "888", codes.InvalidArgument, "octal"},
		{"x", "inodes", "1e6", codes.InvalidArgument, "whole number"},
		{"x", "directory", "k8s", codes.InvalidArgument, "absolute"},
		{"x", "directory", "/private", codes.PermissionDenied, "limited to"},
		{"x", "label", "ssd", codes.InvalidArgument, "ssd"},
		{"data", "directory", path.Dir(static), codes.AlreadyExists, "did not make"},
	} {
		req := request(bad.name, mib)
		req.Parameters = map[string]string{bad.key: bad.value}
		_, err := s.try(req)
		wantCode(t, bad.key+"="+bad.value, err, bad.code, bad.text)
	}

	s.controller.terminate().exits()
	s.tokenFile = s.newToken()
	s.startController()
	_, err = s.try(request("x", mib))
	wantCode(t, "a token without --manage", err, codes.PermissionDenied, "--manage")
	if after := s.names(export); after != before {
		t.Errorf("refused requests changed the export from %q to %q", before, after)
	}
	s.expect(h.path("static"), "cat f", "kept")
}
