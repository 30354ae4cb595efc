package feature

import (
	"fmt"
	"log/slog"

	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/proto"
)

// Init sets the level of a cluster that has never served.
func Init(st *store.Store, level proto.FeatureLevel) error {
	if st.Config().Epoch != 0 || level <= st.FeatureLevel() {
		return nil
	}
	_, err := st.Propose(&state.RaiseFeatureLevel{Level: level})
	return err
}

// CheckMasters fails while Migrate could stop a running master that cannot read its record. The kind
// is NotSupported if there is one, and Unavailable if that is not known yet.
func CheckMasters(level proto.FeatureLevel, group consensus.View) error {
	if level >= proto.OldestLevel {
		return nil
	}
	for _, m := range group.Members {
		switch {
		case !m.Reachable:
		case m.Report == nil:
			return proto.E(proto.Unavailable, "", "", fmt.Sprintf("the master at %s has not stated its release yet", m.Address))
		case proto.LevelRangeOf(m.Report.Levels).Max < proto.OldestLevel:
			return proto.E(proto.NotSupported, "", "", fmt.Sprintf(
				"the master at %s is older than release 0.5.0 and still runs, so this one stops; %s", m.Address, proto.OldClusterStep))
		}
	}
	return nil
}

// Migrate brings the state of an older release to where the rest of the master can use it. It
// precedes all other work of a term.
func Migrate(st *store.Store, log *slog.Logger) error {
	if from := st.FeatureLevel(); from < proto.OldestLevel {
		if _, err := st.Propose(&state.RaiseFeatureLevel{Level: proto.OldestLevel}); err != nil {
			return err
		}
		event.FeatureLevelRaised(log, from, proto.OldestLevel)
	}
	// Release 0.5.0 set this flag for clients that report no syncs. With it, all data counts as synced.
	var oldClients bool
	st.Read(func(st *state.State) { oldClients = state.UnsyncedOf(st).OldClients() })
	if !oldClients {
		return nil
	}
	_, err := st.Propose(&state.SetOldClients{})
	return err
}
