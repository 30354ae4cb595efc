package backups

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/storedbackup"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// pieceSize bounds what an acknowledgement of a heartbeat may have to queue behind.
	pieceSize = 128 << 10
	// pieceTimeout drops a stalled chunkserver, because the snapshot holds memory meanwhile.
	pieceTimeout = time.Minute
)

var errNoReceiver = errors.New("no chunkserver takes the backup")

// upload is an io.Writer that sends one backup to several chunkservers.
type upload struct {
	ctx      context.Context
	send     func(context.Context, proto.NodeID, *pb.StoreBackup) error
	backup   *pb.StoredBackup
	nodes    []proto.NodeID // that have taken every piece so far
	failures map[proto.NodeID]error
	offset   uint64
	unsent   []byte
}

// upload sends a new backup, and returns the errors of the chunkservers that have not stored it.
func (d *Distributor) upload(ctx context.Context, nodes []proto.NodeID) map[proto.NodeID]error {
	source := d.cfg.Open(ctx)
	defer source.Release()
	u := &upload{ctx: ctx, send: d.cfg.Send, backup: source.Backup, nodes: nodes, failures: map[proto.NodeID]error{}}
	err := source.Write(u)
	if err == nil {
		u.backup = protobuf.CloneOf(u.backup)
		u.backup.Mac, err = source.Seal(u.unsent[len(u.unsent)-storedbackup.DigestSize:])
	}
	if err == nil {
		err = u.sendPiece(len(u.unsent), true)
	}
	if err != nil {
		for _, node := range u.nodes {
			u.failures[node] = err
		}
	}
	return u.failures
}

// Write keeps back what may be the digest.
func (u *upload) Write(p []byte) (int, error) {
	u.unsent = append(u.unsent, p...)
	for len(u.unsent) >= pieceSize+storedbackup.DigestSize {
		if err := u.sendPiece(pieceSize, false); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

func (u *upload) sendPiece(n int, last bool) error {
	ctx, cancel := context.WithTimeout(u.ctx, pieceTimeout)
	defer cancel()
	piece := &pb.StoreBackup{Backup: u.backup, Offset: u.offset, Data: u.unsent[:n:n], Last: last}
	u.offset, u.unsent = u.offset+uint64(n), u.unsent[n:]
	errs := make([]error, len(u.nodes))
	var group sync.WaitGroup
	for i, node := range u.nodes {
		group.Go(func() { errs[i] = u.send(ctx, node, piece) })
	}
	group.Wait()
	var left []proto.NodeID
	for i, node := range u.nodes {
		if errs[i] != nil {
			u.failures[node] = fmt.Errorf("chunkserver %d: %w", node, errs[i])
		} else {
			left = append(left, node)
		}
	}
	if u.nodes = left; len(left) == 0 {
		return errNoReceiver
	}
	return nil
}
