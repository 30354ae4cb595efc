package membership

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/wal"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	maxVoters = 7
	// answerWait is how long a member may take to show that it is alive.
	answerWait = time.Second
)

// Config holds the dependencies and settings of a Service. All fields are required.
type Config struct {
	Group   *wal.Group
	Lead    *wal.Leadership
	Cluster proto.ClusterID
	Log     *slog.Logger
	// Address is where this master listens or is advertised. Its host may be unspecified.
	Address func() string
	// Admit refuses a joining master whose settings do not fit.
	Admit func(*pb.JoinMasterRequest) error
	// Replacing is called before a member is removed in favor of a joining one at its address.
	Replacing  func(ctx context.Context, previous, joiner uint64) error
	AuditEvery time.Duration
}

// Service manages the group during one Leadership.
type Service struct {
	cfg        Config
	node       *consensus.Node
	turn       chan struct{}
	spansHosts atomic.Bool
}

// New returns a Service. Run must be started for learners to be promoted.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg, node: cfg.Group.Node(), turn: make(chan struct{}, 1)}
	s.spansHosts.Store(spansHosts(s.node.View().Membership))
	return s
}

// SpansHosts reports whether the voters are on more than one host.
func (s *Service) SpansHosts() bool { return s.spansHosts.Load() }

// Exclusively runs change while no other change is in progress.
func (s *Service) Exclusively(ctx context.Context, change func() error) error {
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
		return change()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// commit logs a change. It cannot be canceled, because the next change must see its outcome.
func (s *Service) commit(next consensus.Membership, member consensus.Member, report func(log *slog.Logger, address string, voters int)) error {
	if _, err := s.cfg.Lead.Append(context.Background(), consensus.ChangeTo(next, member.ID)); err != nil {
		return err
	}
	s.spansHosts.Store(spansHosts(next))
	report(s.cfg.Log, member.Address, len(next.Voters()))
	return nil
}

// poll returns the view once all members have answered, or after answerWait. Reachable then means
// that a member has answered since the call: one that died a moment ago must not count.
func (s *Service) poll(ctx context.Context) consensus.View {
	for began := time.Now(); ; {
		waited := time.Since(began)
		view, all := s.node.View(), true
		for i, m := range view.Members {
			view.Members[i].Reachable = m.Reachable && (m.ID == view.Self || m.Silence < waited)
			all = all && view.Members[i].Reachable
		}
		if all || waited >= answerWait || ctx.Err() != nil {
			return view
		}
		time.Sleep(consensus.TickEvery)
	}
}

// Join admits a learner. from is the host that the request came from, if that is known.
func (s *Service) Join(ctx context.Context, req *pb.JoinMasterRequest, from wire.Origin) (reply *pb.JoinMasterReply, err error) {
	err = s.Exclusively(ctx, func() error {
		if _, repeated := s.node.View().Membership.Find(req.Member); !repeated {
			if err := s.admit(ctx, req, from); err != nil {
				return err
			}
		}
		reply = &pb.JoinMasterReply{
			Cluster: s.cfg.Cluster.String(), Group: s.cfg.Group.Identity().Group, Membership: s.node.View().Membership.Encode(nil),
		}
		return nil
	})
	return reply, err
}

func (s *Service) admit(ctx context.Context, req *pb.JoinMasterRequest, from wire.Origin) error {
	view := s.node.View()
	self, joiner := view.Find(view.Self).Member, consensus.Member{ID: req.Member, Learner: true}
	if len(view.Members) == 1 {
		self.Address = ownAddress(s.cfg.Address(), req.Dialed)
	}
	var err error
	if joiner.Address, err = joinerAddress(req.Address, from, view.Membership.With(self)); err != nil {
		return err
	}
	// A pair that has moved no known member cannot tell this one from the one that it was meant for.
	if moved, ok := s.cfg.Group.Renumbering().Of(joiner); ok && !view.Membership.HasAddress(moved) {
		return proto.E(proto.Invalid, "", "", fmt.Sprintf(
			"the leader's --renumber would move %s to %s; remove that pair from the settings of all masters and restart them", joiner.Address, moved))
	}
	if err := s.cfg.Admit(req); err != nil {
		return err
	}
	if previous, taken := at(view, joiner.Address); taken {
		if err := s.replace(ctx, previous, joiner.ID); err != nil {
			return err
		}
	}
	members := s.node.View().Membership
	if len(members.Members) >= maxVoters {
		return proto.E(proto.Invalid, "", "", fmt.Sprintf("a group has at most %d masters; remove one first", maxVoters))
	}
	if err := s.cfg.Group.Found(s.cfg.Cluster); err != nil {
		return err
	}
	return s.commit(members.With(self).With(joiner), joiner, event.MasterJoined)
}

// replace removes the member whose address a new one has, which is what a wiped master leaves.
func (s *Service) replace(ctx context.Context, previous consensus.MemberState, joiner uint64) error {
	view := s.poll(ctx)
	if ctx.Err() != nil { // the poll was cut short, and the request may be older than that member
		return ctx.Err()
	}
	if view.Find(previous.ID).Reachable {
		return proto.E(proto.Exists, "", "", fmt.Sprintf("a running master has the address %s; give each its own", previous.Address))
	}
	if err := s.cfg.Replacing(ctx, previous.ID, joiner); err != nil {
		return err
	}
	return s.remove(view, previous.Member)
}

// Remove takes the member with an address out of the group, and returns its id. It succeeds, or finds
// no such member, only once the others know, because the operator may then switch that member off.
func (s *Service) Remove(ctx context.Context, address string) (id uint64, err error) {
	err = s.Exclusively(ctx, func() error {
		member, err := s.find(address)
		if id = member.ID; err == nil {
			if err = s.remove(s.poll(ctx), member.Member); err != nil {
				return err
			}
		}
		return cmp.Or(s.awaitSettled(ctx), err)
	})
	return id, err
}

func (s *Service) awaitSettled(ctx context.Context) error {
	for !s.node.View().Settled() {
		if syncx.Sleep(ctx, consensus.TickEvery) != nil {
			return proto.E(proto.Unavailable, "", "", "the other masters have not confirmed the change yet")
		}
	}
	return nil
}

func (s *Service) remove(view consensus.View, member consensus.Member) error {
	next := view.Membership.Without(member.ID)
	voters := next.Voters()
	var missing []string
	for _, id := range voters {
		if m := view.Find(id); !m.Reachable || m.Report.GetFault() != "" {
			missing = append(missing, m.Address)
		}
	}
	switch {
	case len(voters) == 0:
		return proto.E(proto.Busy, "", "", "it is the only master that votes")
	case !member.Learner && 2*len(missing) >= len(voters):
		return proto.E(proto.Busy, "", "", fmt.Sprintf("the remaining %d masters would have no quorum without %s; repair or remove those first",
			len(voters), strings.Join(missing, ", ")))
	case member.ID != view.Self:
		return s.commit(next, member, event.MasterRemoved)
	case s.node.HandOver(0):
		return errHandedOver
	}
	return proto.E(proto.Unavailable, "", "", "it is the leader, and no other master is ready to take over")
}

var errHandedOver = proto.E(proto.Unavailable, "", "", "the leadership is being handed over")

// Transfer returns nil if the address is this master's, and else hands over to that member.
func (s *Service) Transfer(ctx context.Context, address string) error {
	return s.Exclusively(ctx, func() error {
		member, err := s.find(address)
		if err != nil || member.ID == s.node.View().Self {
			return err
		}
		switch member = s.poll(ctx).Find(member.ID); {
		case member.Learner:
			return proto.E(proto.Busy, "", "", "it is a learner and has not caught up yet")
		case !member.Reachable:
			return proto.E(proto.Busy, "", "", "it is unreachable")
		case member.Report.GetFault() != "":
			return proto.E(proto.Busy, "", "", member.Report.GetFault())
		case s.node.HandOver(member.ID):
			event.HandingOver(s.cfg.Log, slog.LevelInfo, "an operator asked for it", address)
			return errHandedOver
		}
		return proto.E(proto.Unavailable, "", "", "it has not caught up yet, or does not reach a majority")
	})
}

func (s *Service) find(address string) (consensus.MemberState, error) {
	view := withAddress(s.node.View(), s.cfg.Address())
	member, ok := at(view, address)
	if !ok {
		return member, proto.E(proto.NotFound, "", "", "the masters are "+strings.Join(Addresses(view), ", "))
	}
	return member, nil
}

// Run promotes learners and has the members compare their states, until ctx ends.
func (s *Service) Run(ctx context.Context) {
	audits := time.NewTicker(s.cfg.AuditEvery)
	defer audits.Stop()
	var audited uint64 // the log index after the last one
	for intervals := int64(0); ; {
		changed, view := s.node.Changed(), s.node.View()
		var again <-chan time.Time
		if len(view.Membership.Voters()) < len(view.Members) {
			again = time.After(consensus.TickEvery)
		}
		audit := false
		select {
		case <-again:
			audit = s.Exclusively(ctx, s.promote) == nil
		case <-audits.C:
			log := s.cfg.Group.Status()
			intervals++
			audit = len(view.Members) > 1 && auditDue(log.CheckpointSize, intervals, log.AppliedIndex-audited)
		case <-changed:
		case <-ctx.Done():
			return
		}
		if audit {
			// It fails with the leadership or on a full disk. There will be another.
			_, _ = s.cfg.Lead.Append(ctx, consensus.Record{Kind: consensus.Audit})
			audited, intervals = s.cfg.Group.Status().AppliedIndex, 0
		}
	}
}

// auditDue says whether the members compare states of a size in bytes. Each hashes all of its own, so
// that waits for an interval for each GiB and for a record for each MiB beyond the first 64.
func auditDue(size, intervals int64, records uint64) bool {
	return intervals > size>>30 && int64(records) > max(size>>20-64, 0)
}

// promote gives a vote to one learner that has caught up. NotFound: there is none.
func (s *Service) promote() error {
	view := s.node.View()
	i := slices.IndexFunc(view.Members, func(m consensus.MemberState) bool {
		return m.Learner && m.Reachable && m.Silence < answerWait/2 && m.Report.GetFault() == "" &&
			m.Match >= view.Membership.Index && m.Lag <= consensus.CaughtUp
	})
	if i < 0 {
		return proto.NotFound
	}
	member := view.Members[i].Member
	member.Learner = false
	return s.commit(view.Membership.With(member), member, event.MasterPromoted)
}
