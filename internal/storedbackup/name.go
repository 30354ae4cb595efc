package storedbackup

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"regexp"
	"strconv"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// Dir is the subdirectory of a data directory that holds the backups.
	Dir = "backups"
	// DigestSize is the length of the checksum that ends a backup, and that its MAC covers.
	DigestSize = 32

	timeLayout = "20060102T150405Z"
)

var pattern = regexp.MustCompile(`^distrifs-([-0-9a-f]{36})-r(\d+)-s(\d+)-i(\d+)-(\w+)-?([0-9a-f]*)\.backup$`)

// Name returns the file name of a backup.
func Name(cluster proto.ClusterID, b *pb.StoredBackup) string {
	name := fmt.Sprintf("distrifs-%v-r%013d-s%013d-i%013d-%s",
		cluster, b.Restore, b.Start, b.Index, time.Unix(b.Taken, 0).UTC().Format(timeLayout))
	if len(b.Mac) > 0 {
		name += "-" + hex.EncodeToString(b.Mac)
	}
	return name + ".backup"
}

// Parse is the inverse of Name. The backup is nil for any other name.
func Parse(name string) (proto.ClusterID, *pb.StoredBackup) {
	parts := pattern.FindStringSubmatch(name)
	if parts == nil {
		return proto.ClusterID{}, nil
	}
	// A part that does not parse yields another name below.
	number := func(text string) uint64 {
		n, _ := strconv.ParseUint(text, 10, 64)
		return n
	}
	cluster, _ := proto.ParseClusterID(parts[1])
	taken, _ := time.Parse(timeLayout, parts[5])
	mac, _ := hex.DecodeString(parts[6])
	b := &pb.StoredBackup{Restore: number(parts[2]), Start: number(parts[3]), Index: number(parts[4]), Taken: taken.Unix(), Mac: mac}
	if Name(cluster, b) != name {
		return proto.ClusterID{}, nil
	}
	return cluster, b
}

// Compare orders backups from the oldest to the newest, without regard to any clock. A restore
// begins an epoch above all earlier ones. Nil is older than any backup.
func Compare(a, b *pb.StoredBackup) int {
	return cmp.Or(cmp.Compare(a.GetStart(), b.GetStart()), cmp.Compare(a.GetIndex(), b.GetIndex()))
}
