package peer

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/wal"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	pingAfter      = 10 * time.Second // the least that gRPC allows
	pingTimeout    = 4 * time.Second
	connectTimeout = 2 * time.Second

	snapshotPiece = 1 << 20
	snapshotStall = time.Minute
	// The receiver has this long to load what it has stored, and a second for each loadRate bytes.
	snapshotLoad = 30 * time.Minute
	loadRate     = 16 << 20
	// Every attempt serializes the whole state, so failures are retried slowly.
	snapshotRetry = 2 * time.Second
)

// Dialer opens a connection to another master.
type Dialer func(ctx context.Context, address string) (net.Conn, error)

// DialOptions configure a gRPC connection between masters.
func DialOptions(dial Dialer, credentials grpc.DialOption) []grpc.DialOption {
	return []grpc.DialOption{
		credentials,
		proto.ClientCodec(),
		grpc.WithContextDialer(dial),
		grpc.WithStaticStreamWindowSize(proto.StreamWindow),
		grpc.WithStaticConnWindowSize(proto.ConnectionWindow),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: pingAfter, Timeout: pingTimeout}),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Dial, MinConnectTimeout: connectTimeout}),
	}
}

// Config holds the dependencies of a Transport. All fields are required.
type Config struct {
	Group       *wal.Group
	Dial        Dialer
	Credentials grpc.DialOption
	Log         *slog.Logger
	// Outdated returns a channel that is closed when the connections should be replaced.
	Outdated func() <-chan struct{}
	// Epoch returns the last one in this member's state.
	Epoch func() proto.Epoch
	// Foreign is told when a member of another group takes this master for one of its own. It
	// reports whether a restore has replaced that group.
	Foreign func(*pb.PeerHello) (replaced bool)
	// Called is told of each stream from a member of the group, with the stream's context. It may be nil.
	Called func(ctx context.Context, member uint64)
	// Replaced is told the address of a master that has given that answer to this member.
	Replaced func(address string)
	// Beside makes further calls on the connection to another member, until ctx ends. It may be nil.
	Beside func(ctx context.Context, conn *grpc.ClientConn)
}

// Transport connects one member to the others. It implements pb.PeersServer.
type Transport struct {
	pb.UnimplementedPeersServer
	ctx  context.Context
	cfg  Config
	node *consensus.Node
}

// New returns a Transport that works until ctx ends. It sends nothing before Run.
func New(ctx context.Context, cfg Config) *Transport {
	return &Transport{ctx: ctx, cfg: cfg, node: cfg.Group.Node()}
}

// Run serves the links to the other members.
func (t *Transport) Run() {
	var senders sync.WaitGroup
	defer senders.Wait()
	var served map[*consensus.Link]bool
	for {
		changed, current := t.node.Changed(), map[*consensus.Link]bool{}
		for _, link := range t.node.Links() {
			if current[link] = true; !served[link] {
				senders.Go(func() { t.serve(link) })
			}
		}
		served = current
		select {
		case <-changed:
		case <-t.ctx.Done():
			return
		}
	}
}

func (t *Transport) serve(link *consensus.Link) {
	ctx, cancel := context.WithCancel(link.Context())
	defer cancel()
	defer context.AfterFunc(t.ctx, cancel)()
	for t.connect(ctx, link) {
	}
}

// connect serves a link on one connection, and reports whether another should follow.
func (t *Transport) connect(ctx context.Context, link *consensus.Link) (again bool) {
	outdated := t.cfg.Outdated()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conn, err := grpc.NewClient("passthrough:///"+link.Address, DialOptions(t.cfg.Dial, t.cfg.Credentials)...)
	if err != nil {
		t.cfg.Log.Error("the address of a master is unusable", "master", link.Address, "error", err)
		return false
	}
	defer conn.Close()
	client := pb.NewPeersClient(conn)
	var snapshots sync.WaitGroup
	defer snapshots.Wait()
	defer cancel()
	snapshots.Go(func() { t.sendSnapshots(ctx, client, link) })
	if t.cfg.Beside != nil {
		snapshots.Go(func() { t.cfg.Beside(ctx, conn) })
	}

	delays, warn := backoff.Reconnect.Start(), rate.Sometimes{Interval: time.Minute}
	for ctx.Err() == nil {
		began := time.Now()
		err := t.exchange(ctx, client, link, outdated)
		if syncx.IsClosed(outdated) {
			return ctx.Err() == nil
		}
		t.node.Unreachable(link)
		if proto.KindOf(err) == consensus.ErrRemoved.Kind {
			t.cfg.Group.Retire(consensus.ErrRemoved)
		} else if proto.KindOf(err) == errReplaced.Kind {
			t.cfg.Replaced(link.Address)
		} else if ctx.Err() == nil {
			warn.Do(func() { event.MasterUnreachable(t.cfg.Log, link.Address, err) })
		}
		if time.Since(began) > connectTimeout {
			delays.Reset()
		}
		_ = delays.Wait(ctx) // the loop sees that it has ended
	}
	return false
}

type outgoing = grpc.ClientStreamingClient[pb.PeerMessage, pb.PeerReply]

func (t *Transport) hello(link *consensus.Link) *pb.PeerMessage {
	id := t.cfg.Group.Identity()
	return &pb.PeerMessage{Message: &pb.PeerMessage_Hello{Hello: &pb.PeerHello{
		Cluster: id.Cluster.String(), Group: id.Group, From: id.Self, To: link.ID, Address: t.node.View().Find(id.Self).Address,
		Leads: t.node.Leadership() != nil, Epoch: uint64(t.cfg.Epoch()),
	}}}
}

// send returns the reason if the stream has ended.
func send(stream outgoing, m *pb.PeerMessage) error {
	err := stream.Send(m)
	if err == io.EOF {
		if _, err = stream.CloseAndRecv(); err == nil {
			err = io.ErrUnexpectedEOF
		}
	}
	return proto.FromStatus(err)
}

// exchange sends a link's messages on one stream until that breaks or is outdated.
func (t *Transport) exchange(ctx context.Context, client pb.PeersClient, link *consensus.Link, outdated <-chan struct{}) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := client.Exchange(ctx)
	if err != nil {
		return proto.FromStatus(err)
	}
	current, end := context.WithCancel(ctx)
	defer end()
	go func() {
		select {
		case <-outdated:
			end()
			time.AfterFunc(connectTimeout, cancel)
		case <-current.Done():
		}
	}()
	for m := t.hello(link); err == nil; m, err = link.Next(current) {
		if err := send(stream, m); err != nil {
			return err
		}
	}
	if ctx.Err() == nil && syncx.IsClosed(outdated) {
		_, _ = stream.CloseAndRecv() // an orderly end starts no election
	}
	return err
}

func (t *Transport) sendSnapshots(ctx context.Context, client pb.PeersClient, link *consensus.Link) {
	delays := backoff.Policy{Min: backoff.Reconnect.Min, Max: snapshotRetry}.Start()
	for {
		select {
		case <-link.SnapshotDue():
		case <-ctx.Done():
			return
		}
		err := t.sendSnapshot(ctx, client, link)
		if err == nil {
			delays.Reset()
		} else if delays.Wait(ctx) == nil {
			t.cfg.Log.Warn("could not send a snapshot; retrying", "master", link.Address, "error", err)
		}
		t.node.SnapshotSent(link, err == nil)
	}
}

func (t *Transport) sendSnapshot(ctx context.Context, client pb.PeersClient, link *consensus.Link) error {
	if m := t.node.View().Find(link.ID); m.Report == nil && !m.Learner || t.cfg.Group.Lacks(m) {
		return proto.E(proto.Unavailable, "", "", "it may have committed records that the snapshot would erase")
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watchdog := time.AfterFunc(snapshotStall, cancel)
	defer watchdog.Stop()
	stream, err := client.Install(ctx)
	if err != nil {
		return proto.FromStatus(err)
	}
	description, content, err := t.cfg.Group.Freeze()
	if err != nil {
		return err
	}
	announcement, err := t.node.AnnounceSnapshot(link, description)
	if err == nil {
		err = errors.Join(send(stream, t.hello(link)), send(stream, announcement))
	}
	var size int64
	if err == nil {
		size, err = content.WriteTo(&snapshotWriter{stream, watchdog})
	}
	content.Release()
	if err != nil {
		return err
	}
	watchdog.Reset(snapshotLoad + time.Duration(size/loadRate)*time.Second)
	_, err = stream.CloseAndRecv()
	return proto.FromStatus(err)
}

type snapshotWriter struct {
	stream   outgoing
	watchdog *time.Timer
}

func (w *snapshotWriter) Write(p []byte) (n int, err error) {
	for n < len(p) {
		piece := p[n:min(len(p), n+snapshotPiece)]
		if err := send(w.stream, &pb.PeerMessage{Message: &pb.PeerMessage_State{State: piece}}); err != nil {
			return n, err
		}
		n += len(piece)
		w.watchdog.Reset(snapshotStall)
	}
	return n, nil
}
