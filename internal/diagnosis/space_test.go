package diagnosis

import (
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestAdviceNamesTheHolders(t *testing.T) {
	const gib = 1 << 30
	s := healthy(3)
	s.Usable = &pb.UsableSpace{TotalBytes: 100 * gib, FreeBytes: gib}
	s.Space = &pb.SpaceReport{
		All:     &pb.VolumeSpace{FileBytes: 2 * gib, SnapshotBytes: 30 * gib, TrashBytes: 28 * gib, TrashInSnapshotsBytes: 8 * gib, StoredBytes: 60 * gib},
		Volumes: []*pb.VolumeSpace{{Path: []byte("/a"), SnapshotBytes: 30 * gib}, {Path: []byte("/a/b"), SnapshotBytes: 29 * gib}},
		Disks:   &pb.DiskSpace{UsedBytes: 200 * gib},
	}
	remedy := Of(s, time.Now()).Problems[0].Remedy
	rest := remedy
	for _, phrase := range []string{"140 GiB of raw disk space is not", `Snapshots take 38 GiB, mostly in "/a/b".`, "The trash takes 20 GiB."} {
		var found bool
		if _, rest, found = strings.Cut(rest, phrase); !found {
			t.Fatalf("%q lacks %q, or has it too early", remedy, phrase)
		}
	}
	if !LacksSpace(s) || strings.Contains(remedy, "Delete files") {
		t.Errorf("the advice is %q", remedy)
	}
}

func TestOnlyAFullVolumeIsAWarning(t *testing.T) {
	for _, c := range []struct {
		account *pb.Account
		want    Severity
	}{
		{&pb.Account{Scope: pb.QuotaScope_QUOTA_USER, Bytes: 10, MaxBytes: 10}, OK},
		{&pb.Account{Scope: pb.QuotaScope_QUOTA_GROUP, Inodes: 10, MaxInodes: 10}, OK},
		{&pb.Account{Bytes: 10, MaxBytes: 10}, Warning},
		{&pb.Account{Scope: pb.QuotaScope_QUOTA_TOTAL, Bytes: 10, MaxBytes: 10}, Warning},
		{&pb.Account{Scope: pb.QuotaScope_QUOTA_TOTAL, Bytes: 10, MaxBytes: 10, TrashBytes: 5}, OK},
	} {
		s := healthy(3)
		s.Quotas = &pb.QuotaStatus{Quotas: 1, NearLimit: uint32(proto.QuotaFill(c.account)), Fullest: []*pb.QuotaUse{{Path: "/v", Account: c.account}}}
		if got := Of(s, time.Now()).Severity; got != c.want {
			t.Errorf("%v is %v, want %v", c.account, got, c.want)
		}
	}
}
