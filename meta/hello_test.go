package meta

import (
	"math"
	"testing"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/proto/pb"
)

func TestHelloAtTheSessionLimitsFitsInAMessage(t *testing.T) {
	const ino = math.MaxUint64
	each := func(hello *pb.Hello) int { return protobuf.Size(hello) }
	lock := &pb.Lock{Inode: ino, Flock: true, Owner: ino, Mode: pb.LockMode_LOCK_EXCLUSIVE, Start: ino, End: ino, Process: math.MaxUint32, User: math.MaxUint32}
	size := 1<<20*each(&pb.Hello{Open: []*pb.OpenCount{{Inode: ino, Count: math.MaxUint32}}}) +
		(256<<10+1<<16)*each(&pb.Hello{Exclusive: []uint64{ino}}) + // and delegated opens
		(1<<17+1<<14)*each(&pb.Hello{Locks: []*pb.Lock{lock}})
	if size > maxMessage {
		t.Errorf("a Hello can have %d bytes, and the master accepts %d", size, maxMessage)
	}
}
