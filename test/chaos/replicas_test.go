package chaos

import (
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto/pb"
	equal "github.com/distrifs/distrifs/test/internal/replicas"
)

// compareReplicas compares the files on the chunkservers' disks. Nothing may be writing.
func (s *stage) compareReplicas() {
	s.t.Helper()
	conn, err := s.c.DialMasters(s.t.Context(), s.c.Credentials())
	if err != nil {
		s.t.Fatal(err)
	}
	defer conn.Close()
	totals, err := equal.Compare(s.t.Context(), equal.Cluster{Client: s.features.client, Master: pb.NewMasterClient(conn), Disk: s.diskAt})
	if err != nil || totals.Replicated == 0 || totals.Coded < archiveChunks {
		s.t.Fatalf("after comparing %+v chunks: %v", totals, err)
	}
	s.say("the replicas of %d chunks are equal byte for byte, and %d coded chunks match their parity", totals.Replicated, totals.Coded)
}

func (s *stage) diskAt(address string) (disk.FS, string) {
	for _, p := range s.c.Chunkservers {
		if p.Address == address {
			return disk.OS, p.Dir
		}
	}
	return nil, ""
}
