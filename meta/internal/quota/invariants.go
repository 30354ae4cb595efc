package quota

import (
	"github.com/distrifs/distrifs/internal/invariant"
	"github.com/distrifs/distrifs/meta/internal/state"
)

// assertLoan checks a loan that is about to be made. It needs mu.
func (l *Lender) assertLoan(st *state.State, h *holder, accounts []state.Account, loan state.Usage) {
	if !invariant.Enabled() {
		return
	}
	if h.recall != 0 {
		invariant.Fail("session %v gets credit although its credit is recalled", h.id)
	}
	if total := sum(h.total, loan); !fits(total, MaxCredit) {
		invariant.Fail("session %v would hold %+v, more than MaxCredit", h.id, total)
	}
	for _, a := range accounts {
		if free := l.free(st, a); !fits(loan, free) {
			invariant.Fail("session %v gets %+v of account %+v, which has only %+v free", h.id, loan, a, free)
		}
	}
}
