package membership

import (
	"slices"
	"time"

	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/proto/pb"
)

// withAddress names a master without peers, whose address is not logged or may have changed.
func withAddress(view consensus.View, own string) consensus.View {
	if m := view.Members; len(m) == 1 && (m[0].Address == "" || Contradicts(own, m[0].Address)) {
		m[0].Address = own
	}
	return view
}

func at(view consensus.View, address string) (consensus.MemberState, bool) {
	if i := slices.IndexFunc(view.Members, func(m consensus.MemberState) bool { return m.Address == address }); i >= 0 {
		return view.Members[i], true
	}
	return consensus.MemberState{}, false
}

// Addresses lists the logged addresses of the members.
func Addresses(view consensus.View) (addresses []string) {
	for _, m := range view.Members {
		if m.Address != "" {
			addresses = append(addresses, m.Address)
		}
	}
	return addresses
}

// Status describes the members. own is where this master listens.
func Status(view consensus.View, own string) (masters []*pb.MasterStatus) {
	for _, m := range withAddress(view, own).Members {
		status := &pb.MasterStatus{
			Address: m.Address, Role: "follower", Lag: m.Lag, Reachable: m.Reachable, LastHeardMs: uint64(m.Silence.Milliseconds()),
			Fault: m.Report.GetFault(), Version: m.Report.GetVersion(), Levels: m.Report.GetLevels(),
			WebAddress: m.Report.GetWebAddress(), CheckpointFault: m.Report.GetCheckpointFault(), Hardware: m.Report.GetHardware(),
			RecentElections: uint32(len(m.Report.GetElectionAgesMs())), ElectionTimeoutMs: m.Report.GetElectionTimeoutMs(),
		}
		if stated := m.Report.GetUnixMs(); stated != 0 && m.Reachable && m.ID != view.Self {
			status.ClockAheadMs = stated + m.ReportAge.Milliseconds() - time.Now().UnixMilli()
		}
		if m.Report.GetSlow() {
			status.SlowSyncMs = uint64(m.Sync().Milliseconds())
		}
		if m.ID == view.Leader {
			status.Role = "leader"
		} else if m.Joining {
			status.Role = "learner"
		}
		if m.Deaf && status.Fault == "" {
			status.Fault = "it runs, but is not reached at this address; check the firewall, and that every master got all pairs of --renumber"
		}
		if m.Differs {
			status.Fault = "its state differs from that of " + view.Find(view.Self).Address
		}
		masters = append(masters, status)
	}
	return masters
}

// Status describes the members.
func (s *Service) Status() []*pb.MasterStatus { return Status(s.node.View(), s.cfg.Address()) }
