package leases

// Pause recalls every lease, and grants none until Resume. Claims go on as usual. Pauses nest.
func (t *Table) Pause() {
	t.paused++
	for _, a := range t.accounts {
		for place := a.oldest; place != 0; {
			l := t.leases.at(place)
			t.charge(a, l, None)
			place = l.newer
		}
	}
}

// Resume ends a Pause.
func (t *Table) Resume() { t.paused-- }
