package storedbackup

import (
	"testing"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const golden = "distrifs-07000000-0000-0000-0000-000000000000-r1800000000000-s1800000000002-i0000000048113-20270115T080000Z-01ff.backup"

func TestGoldenName(t *testing.T) {
	want := &pb.StoredBackup{Restore: 1.8e12, Start: 1.8e12 + 2, Index: 48113, Taken: 1.8e9, Mac: []byte{1, 255}}
	if got := Name(proto.ClusterID{7}, want); got != golden {
		t.Errorf("the name is %s", got)
	}
	if cluster, got := Parse(golden); cluster != (proto.ClusterID{7}) || !protobuf.Equal(got, want) {
		t.Errorf("parsed %v, %v", cluster, got)
	}
}

func FuzzParse(f *testing.F) {
	f.Add(golden)
	f.Add(golden + ".tmp")
	f.Add("distrifs-07000000-0000-0000-0000-000000000000-20270115T080000Z.backup")
	f.Fuzz(func(t *testing.T, name string) {
		if cluster, b := Parse(name); b != nil && Name(cluster, b) != name {
			t.Errorf("%q is taken for %v", name, b)
		}
	})
}
