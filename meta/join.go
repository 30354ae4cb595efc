package meta

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/membership"
	"github.com/distrifs/distrifs/meta/internal/peer"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/wal"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// joinTimeout lets the masters of a new group start in any order.
	joinTimeout = 15 * time.Second
	// checkTimeout is short, because a whole group may be restarting with --join.
	checkTimeout = 300 * time.Millisecond
)

// prepareMember makes an empty directory a member's if the configuration asks to join, and checks
// the configuration against an existing member's. It changes nothing if it fails.
func prepareMember(ctx context.Context, cfg *Config, source *auth.Source) error {
	id, address, err := wal.ReadIdentity(cfg.FS, cfg.Dir)
	if err == nil && cfg.Renumber != "" {
		address, err = renumberedAddress(cfg, consensus.Member{ID: id.Self, Address: address})
	}
	switch {
	case err != nil:
		return err
	case address != "" && membership.Contradicts(cfg.Advertise, address):
		return proto.E(proto.Invalid, "start master", cfg.Dir, fmt.Sprintf(
			"its group knows it as %s, not %s; start it there, or %s", address, cfg.Advertise, renumberAdvice(address, cfg.Advertise)))
	case address != "" && wire.IsUnspecified(cfg.Advertise) && isElsewhere(address):
		return proto.E(proto.Invalid, "start master", cfg.Dir, fmt.Sprintf(
			"it belongs to the master at %s, which is not an address of this host; if that leads here, give it as --advertise, or %s",
			address, renumberAdvice(address, cfg.Advertise)))
	case id.Group == 0 && cfg.Join != "" && cfg.Join == cfg.Advertise:
		return proto.E(proto.Invalid, "join", cfg.Join, "that is this master's own address; name a running master, or omit --join for a new cluster")
	case cfg.Join == "":
		return nil
	}
	conn, err := leader.Dial(cfg.Join, peer.DialOptions(cfg.Dial, source.DialOption())...)
	if err != nil {
		return err
	}
	defer conn.Close()
	if id.Group != 0 {
		return checkSameCluster(cfg, conn, id.Cluster)
	}
	if err := wal.CheckEmpty(cfg.FS, cfg.Dir); proto.KindOf(err) == proto.Exists {
		return proto.E(proto.Exists, "join", cfg.Join, fmt.Sprintf(
			"%s is not empty and may hold a cluster's only metadata; start on it without --join, or keep it and join on a new directory", cfg.Dir))
	}
	// The masters refuse a certificate that has expired or missed a rotation until it is renewed.
	renewal, stop := context.WithCancel(ctx)
	var renewer sync.WaitGroup
	defer renewer.Wait()
	defer stop()
	renewer.Go(func() { source.Run(renewal, conn.Addresses, cfg.Dial) })
	if err := wal.Join(cfg.FS, cfg.Dir, func() (wal.Identity, consensus.Membership, error) { return askToJoin(ctx, cfg, conn) }); err != nil {
		return err
	}
	return wal.IgnoreRenumbering(cfg.FS, cfg.Dir, cfg.Renumber)
}

// renumberedAddress checks Config.Renumber, and returns where it puts a member.
func renumberedAddress(cfg *Config, self consensus.Member) (string, error) {
	renumbering, err := wal.LoadRenumbering(cfg.FS, cfg.Dir, cfg.Renumber)
	if err != nil {
		return "", err
	}
	for _, move := range renumbering {
		if err := membership.CheckAddress(move.To); err != nil {
			return "", err
		}
		if wire.IsUnspecified(move.To) {
			return "", proto.E(proto.Invalid, "renumber", "", "the other masters cannot reach "+move.To+"; name the host")
		}
	}
	if moved, ok := renumbering.Of(self); ok {
		if membership.Contradicts(cfg.Advertise, moved) {
			return "", proto.E(proto.Invalid, "renumber", "", fmt.Sprintf(
				"the pairs move this master from %s to %s, but its --listen or --advertise says %s", self.Address, moved, cfg.Advertise))
		}
		return moved, nil
	}
	return self.Address, nil
}

func renumberAdvice(old, moved string) string {
	if wire.IsUnspecified(moved) {
		moved = "NEW"
	}
	return fmt.Sprintf("if it has moved, keep the directory and restart every master with --renumber %s, with a pair for each one that has moved",
		printable.Word(old+"="+moved))
}

// isElsewhere reports whether an address has an IP address that no local interface has.
func isElsewhere(address string) bool {
	ip := net.ParseIP(wire.HostOf(address))
	local, err := net.InterfaceAddrs()
	return ip != nil && !ip.IsLoopback() && err == nil && !slices.ContainsFunc(local, func(a net.Addr) bool {
		network, ok := a.(*net.IPNet)
		return ok && network.IP.Equal(ip)
	})
}

func checkSameCluster(cfg *Config, conn *leader.Conn, own proto.ClusterID) error {
	ctx, cancel := context.WithTimeout(context.Background(), checkTimeout)
	defer cancel()
	reply, err := pb.NewMastersClient(conn).List(ctx, &pb.ListMastersRequest{})
	if err != nil || reply.Cluster == own.String() {
		return nil
	}
	return proto.E(proto.WrongCluster, "join", cfg.Join, fmt.Sprintf(
		"that is cluster %q, but %s belongs to cluster %v; omit --join, or keep it and join on a new directory", reply.Cluster, cfg.Dir, own))
}

func askToJoin(ctx context.Context, cfg *Config, conn *leader.Conn) (id wal.Identity, members consensus.Membership, err error) {
	for id.Self <= consensus.Founder || !consensus.ValidID(id.Self) {
		var random [8]byte
		_, _ = rand.Read(random[:]) // it never fails
		id.Self = binary.LittleEndian.Uint64(random[:])
	}
	reply, err := sendJoin(ctx, cfg, conn, &pb.JoinMasterRequest{
		Member: id.Self, Address: cfg.Advertise, Levels: proto.SupportedLevels().Wire(),
		ChunkSize: cfg.ChunkSize, Replicas: cfg.Replicas, MinReplicas: cfg.MinReplicas,
	})
	if err != nil && ctx.Err() != nil {
		return id, members, context.Cause(ctx)
	}
	if errors.Is(err, proto.ErrUnimplemented) {
		return id, members, proto.E(proto.NotSupported, "join", cfg.Join, proto.LacksMasters)
	}
	if err != nil {
		return id, members, proto.E(proto.KindOf(err), "join", cfg.Join, proto.ToFailure(err).Detail)
	}
	id.Group = reply.Group
	if id.Cluster, err = proto.ParseClusterID(reply.Cluster); err == nil {
		members, err = consensus.DecodeMembership(reply.Membership)
	}
	self, admitted := members.Find(id.Self)
	if err != nil || !admitted || id.Group == 0 {
		return id, members, proto.E(proto.Malformed, "join", cfg.Join, "invalid reply from the master")
	}
	cfg.Logger.InfoContext(event.Says("{address} is catching up, and does not vote yet"),
		"joined the masters as a learner", "cluster", id.Cluster, "address", self.Address)
	return id, members, nil
}

// sendJoin repeats the request while there is no leader.
func sendJoin(ctx context.Context, cfg *Config, conn *leader.Conn, req *pb.JoinMasterRequest) (*pb.JoinMasterReply, error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	var last error
	for delays := backoff.Reconnect.Start(); ; {
		var reply *pb.JoinMasterReply
		err := conn.Await(ctx)
		if err == nil {
			req.Dialed = conn.Target()
			reply, err = pb.NewMastersClient(conn).Join(ctx, req)
		}
		if err = proto.FromStatus(err); ctx.Err() == nil || err == nil || last == nil {
			if last = err; proto.KindOf(err) != proto.Unavailable {
				return reply, err
			}
		}
		if delays.Wait(ctx) != nil {
			return nil, proto.E(proto.Unavailable, "", "", fmt.Sprintf(
				"no leader answered in %v; check that this is the address of a running master, or use 'distrifs restore' if a majority is lost for good (%s)",
				joinTimeout, proto.ToFailure(last).Detail))
		}
	}
}

// admitMaster is the leader's check of a joining master.
func (t *term) admitMaster(req *pb.JoinMasterRequest) error {
	if err := proto.CheckRelease("master", proto.LevelRangeOf(req.Levels)); err != nil {
		return err
	}
	level := t.store.FeatureLevel()
	if supported := proto.LevelRangeOf(req.Levels); !supported.Contains(level) || req.Member <= consensus.Founder || !consensus.ValidID(req.Member) {
		return proto.E(proto.Invalid, "", "", fmt.Sprintf("the new master needs a valid id and feature level %d; it supports %v", level, supported))
	}
	given := Config{ChunkSize: req.ChunkSize, Replicas: req.Replicas, MinReplicas: req.MinReplicas}
	return given.checkAgainst(t.store.Config())
}
