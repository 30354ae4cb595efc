package linearizable

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/distrifs/distrifs/test/cluster"
)

// event is a call with its result. It is the Input of a porcupine operation, which has no Output.
type event[S comparable] interface {
	// apply reports whether the result is possible in a state, and returns the next state.
	apply(S) (bool, S)
	fmt.Stringer
}

// record makes the operation for a call that began at the given time and has just returned.
func (t *thread) record(began int64, input fmt.Stringer) porcupine.Operation {
	return porcupine.Operation{ClientId: t.id, Input: input, Call: began, Return: t.now()}
}

func overlap(a, b porcupine.Operation) bool { return a.Call <= b.Return && b.Call <= a.Return }

// checkHistory returns a diagnosis if a history of events is not linearizable.
func checkHistory[S comparable](initial S, history []porcupine.Operation) error {
	model := porcupine.Model{
		Init: func() any { return initial },
		Step: func(state, input, _ any) (bool, any) { return input.(event[S]).apply(state.(S)) },
	}
	switch result, info := porcupine.CheckOperationsVerbose(model, history, cluster.StopLimit); result {
	case porcupine.Ok:
		return nil
	case porcupine.Illegal:
		var longest []int
		for _, order := range info.PartialLinearizations()[0] {
			if len(order) > len(longest) {
				longest = order
			}
		}
		return diagnose(initial, history, longest)
	default:
		return fmt.Errorf("the check of %d calls timed out; use fewer threads", len(history))
	}
}

// diagnose shows the end of the longest legal order, and the calls of which none can follow it.
func diagnose[S comparable](state S, history []porcupine.Operation, order []int) error {
	const shown = 12
	var text strings.Builder
	show := func(op porcupine.Operation) {
		at := func(ns int64) float64 { return float64(ns) / float64(time.Millisecond) }
		fmt.Fprintf(&text, "\n  %8.3f..%8.3f ms  mount %d thread %d  %v",
			at(op.Call), at(op.Return), op.ClientId%mounts, op.ClientId, op.Input)
	}
	text.WriteString("not linearizable; the longest legal order ends with")
	for k, i := range order {
		_, state = history[i].Input.(event[S]).apply(state)
		if k >= len(order)-shown {
			show(history[i])
			fmt.Fprintf(&text, "  => %v", state)
		}
	}
	var rest []porcupine.Operation
	for i, op := range history {
		if !slices.Contains(order, i) {
			rest = append(rest, op)
		}
	}
	slices.SortStableFunc(rest, func(a, b porcupine.Operation) int { return cmp.Compare(a.Return, b.Return) })
	fmt.Fprintf(&text, "\nand in state %v none of these can be next", state)
	for _, op := range rest {
		if overlap(op, rest[0]) {
			show(op)
		}
	}
	return errors.New(text.String())
}

// slowCall takes longer to check than the checker may take.
type slowCall struct{}

func (slowCall) apply(state int) (bool, int) { time.Sleep(2 * cluster.StopLimit); return true, state }
func (slowCall) String() string              { return "slow" }

func TestACheckThatTimesOutFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if checkHistory(0, []porcupine.Operation{{Input: slowCall{}, Return: 1}}) == nil {
			t.Error("the history passed without a verdict")
		}
	})
}
