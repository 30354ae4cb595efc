package coherence

import (
	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/meta/internal/state"
)

// Writable returns the files that sessions may have written to without a commit. If a session
// commits or expires meanwhile, the log shows its files afterwards.
func (f *Footprints) Writable() footprint.Set {
	var sessions []state.SessionInfo
	f.leases.cfg.Store.Read(func(st *state.State) { sessions = st.Sessions() })
	var files []footprint.Range
	for _, info := range sessions {
		f.mu.RLock()
		t := f.trackers[info.ID]
		f.mu.RUnlock()
		if t != nil {
			// The tables forget a session before its end is logged.
			if held := f.holdings(t.session); !t.session.Ended() {
				files = append(files, footprint.SetOf(held[footprint.Written])...)
				continue
			}
		}
		f.leases.cfg.Store.Read(func(st *state.State) { files = append(files, state.WritesOf(st).Guess(info.ID)...) })
	}
	return footprint.Merge(files)
}
