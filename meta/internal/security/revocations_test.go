package security

import (
	"bytes"
	"os"
	"testing"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/proto/pb"
)

var (
	goldenKey         = []byte("key")
	goldenRevocations = &pb.Revocations{
		Identities: []*pb.Revocations_Identity{{Id: 7, Revoked: 1.8e9}, {Id: 11, Revoked: 1.8e9}}, TrustVersion: 4, OldestCa: 2, NewestCa: 3,
	}
)

func goldenSealed(t testing.TB) []byte {
	sealed, err := os.ReadFile("testdata/revocations-1")
	if err != nil {
		t.Fatal(err)
	}
	return sealed
}

func TestGoldenRevocations(t *testing.T) {
	sealed := goldenSealed(t)
	if got, err := sealRevocations(goldenRevocations, []byte("newer key"), goldenKey); err != nil || !bytes.Equal(got, sealed) {
		t.Errorf("sealed %x, %v", got, err)
	}
	if got := openRevocations(sealed, goldenKey); !protobuf.Equal(got, goldenRevocations) {
		t.Errorf("opened %v", got)
	}
	if got := openRevocations(sealed, []byte("another key")); got != nil {
		t.Errorf("another key opens %v", got)
	}
}

func FuzzRevocations(f *testing.F) {
	f.Add(goldenSealed(f))
	f.Fuzz(func(t *testing.T, sealed []byte) {
		if got := openRevocations(sealed, goldenKey); got != nil && !protobuf.Equal(got, goldenRevocations) {
			t.Errorf("accepted %v", got)
		}
	})
}
