package admin

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// transferLimit allows for an election and the start of a term on slow disks.
	transferLimit = time.Minute
	askEvery      = time.Second
)

// TransferLeadership returns when the master at address leads.
func TransferLeadership(ctx context.Context, w io.Writer, conn *leader.Conn, address string) error {
	request := &pb.TransferLeaderRequest{Address: address}
	asking, stop := context.WithCancel(ctx)
	defer stop()
	go askToLead(asking, conn, request)
	transfer := func(ctx context.Context) error {
		_, err := pb.NewMastersClient(conn).Transfer(ctx, request)
		return err
	}
	began := time.Now()
	err := control.Mutate(ctx, conn, transfer)
	for err != nil && time.Since(began) < transferLimit && isTakingOver(ctx, conn, address) {
		err = control.Mutate(ctx, conn, transfer)
	}
	if err == nil {
		_, err = fmt.Fprintf(w, "master %s is the leader\n", output.Printable(address))
	}
	return err
}

// askToLead sends the request to the successor while no leader is in contact with this host. That
// member passes it on.
func askToLead(ctx context.Context, conn *leader.Conn, request *pb.TransferLeaderRequest) {
	for {
		if member := conn.Member(request.Address); member != nil && conn.Err() != nil {
			_, _ = pb.NewMastersClient(member).Transfer(ctx, request) // the leader's answer counts
		}
		if syncx.Sleep(ctx, askEvery) != nil {
			return
		}
	}
}

// isTakingOver reports whether a master has been elected but does not serve yet.
func isTakingOver(ctx context.Context, conn *leader.Conn, address string) bool {
	if conn.Err() == nil {
		return false
	}
	group, _ := conn.List(ctx)
	return control.FindMaster(group.GetMasters(), address).GetRole() == "leader"
}
