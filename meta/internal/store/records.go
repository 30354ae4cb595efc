package store

import "github.com/distrifs/distrifs/meta/internal/state"

// published is a version of the record table, with a channel that is closed when it is replaced.
type published struct {
	records  *state.Records
	replaced chan struct{}
}

func newMachine() *machine {
	m := &machine{st: state.New()}
	m.records.Store(&published{m.st.Records(), make(chan struct{})})
	m.limit.Store(uint64(NoLimit))
	return m
}

// publish announces the state's use of memory, and its record table if that has changed. The caller
// holds mu for writing.
func (m *machine) publish() {
	m.used.Store(state.MemoryUseOf(m.st).Total())
	if old := m.records.Load(); old.records != m.st.Records() {
		m.records.Store(&published{m.st.Records(), make(chan struct{})})
		close(old.replaced)
	}
}

// Records returns the record table and a channel that is closed once a command or an installed
// snapshot has replaced it. It takes no lock, and works on followers too.
func (s *Store) Records() (*state.Records, <-chan struct{}) {
	p := s.machine.records.Load()
	return p.records, p.replaced
}
