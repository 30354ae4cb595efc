package oracle

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/distrifs/distrifs/test/cluster"
)

func init() { cluster.Register("concurrent calls", concurrentCalls) }

// Calls that several workers on two mounts make at the same moment, on the same few names, on one
// register in a file, and on one log that all append to, are answered as if they had been made
// one after the other, each between its begin and its end. Through the page cache this is so for the bytes
// of a file only when calls do not overlap (regular): the kernel shows what a write brings to readers on
// its own mount before the write has been carried out.
func TestConcurrentCallsAreLinearizable(t *testing.T) { // G3, G4
	cluster.NeedsLeases(t)
	c := cluster.Start(t, cluster.Options{ChunkSize: chunkSize, Memory: true})
	a, b := c.Mount(), c.Mount()
	for what := range objects {
		t.Run(what, func(t *testing.T) {
			if out, err := c.Job("concurrent calls", what, a.Path, b.Path, strconv.Itoa(*roundsFlag)).Wait(cluster.JobLimit); err != nil {
				t.Errorf("%v: %s", err, out)
			}
		})
	}
}

// object is something that calls work on at the same moment.
type object struct {
	model porcupine.Model
	calls int // of a worker in a round
	// check returns an error for a wrong history; nil: the model decides.
	check func(history []porcupine.Operation) error
	// last, unless it is nil, makes one more call when all workers have ended.
	last func(folder string) (input, output any)
	// prepare makes it new; the path is that of a folder.
	prepare func(folder string) error
	// worker opens what it needs in a folder, and gives what makes one call and its answer.
	worker func(folder string, id int, r *rand.Rand) (func() (input, output any), error)
}

var objects = map[string]object{"names": names, "register": register, "cached": cachedRegister, "log": appendLog}

const concurrent = 6 // workers, on the two mounts in turn

// concurrentCalls runs rounds on new objects, and checks the history of each.
func concurrentCalls(args []string) error {
	o := objects[args[0]]
	rounds, err := strconv.Atoi(args[3])
	if err != nil {
		return err
	}
	for round := range rounds {
		folder := fmt.Sprintf("%s-%d", args[0], round)
		if err := os.Mkdir(filepath.Join(args[1], folder), 0o755); err != nil {
			return err
		}
		if err := o.prepare(filepath.Join(args[1], folder)); err != nil {
			return err
		}
		history, err := o.run([]string{filepath.Join(args[1], folder), filepath.Join(args[2], folder)}, uint64(round))
		if err != nil {
			return err
		}
		if err := o.explain(history); err != nil {
			return fmt.Errorf("round %d: %w\n%s", round, err, told(o.model, history))
		}
	}
	return nil
}

var errNoOrder = errors.New("no order explains the calls")

func (o object) explain(history []porcupine.Operation) error {
	if o.check != nil {
		return o.check(history)
	}
	return linearize(o.model, history, cluster.StopLimit)
}

// linearize fails unless it finds an order in time. The models have so few states for each set of
// overlapping calls that this takes milliseconds.
func linearize(model porcupine.Model, history []porcupine.Operation, limit time.Duration) error {
	switch porcupine.CheckOperationsTimeout(model, history, limit) {
	case porcupine.Ok:
		return nil
	case porcupine.Illegal:
		return errNoOrder
	}
	return fmt.Errorf("the check of %d calls timed out", len(history))
}

func TestACheckThatTimesOutFails(t *testing.T) {
	stuck := make(chan struct{})
	defer close(stuck)
	model := porcupine.Model{
		Init: func() any { return 0 },
		Step: func(state, _, _ any) (bool, any) { <-stuck; return true, state },
	}
	if linearize(model, []porcupine.Operation{{Return: 1}}, time.Millisecond) == nil {
		t.Error("the history passed without a verdict")
	}
}

// run has all workers make their calls at the same time.
func (o object) run(folders []string, seed uint64) (history []porcupine.Operation, err error) {
	var (
		mu   sync.Mutex
		wg   sync.WaitGroup
		zero = time.Now()
	)
	for id := range concurrent {
		call, err := o.worker(folders[id%2], id, rand.New(rand.NewPCG(seed, uint64(id))))
		if err != nil {
			return nil, err
		}
		wg.Go(func() {
			for range o.calls {
				begin := time.Since(zero)
				in, out := call()
				end := time.Since(zero)
				mu.Lock()
				history = append(history, porcupine.Operation{ClientId: id, Input: in, Output: out, Call: begin.Nanoseconds(), Return: end.Nanoseconds()})
				mu.Unlock()
			}
		})
	}
	if wg.Wait(); o.last != nil {
		begin := time.Since(zero)
		in, out := o.last(folders[seed%2])
		history = append(history, porcupine.Operation{ClientId: int(seed % 2), Input: in, Output: out, Call: begin.Nanoseconds(), Return: time.Since(zero).Nanoseconds()})
	}
	return history, nil
}

// told writes a history, one call a line.
func told(m porcupine.Model, history []porcupine.Operation) string {
	var b strings.Builder
	for _, op := range history {
		fmt.Fprintf(&b, "%9d to %9d ns, worker %d, mount %c: %s\n", op.Call, op.Return, op.ClientId, letters[op.ClientId%2], m.DescribeOperation(op.Input, op.Output))
	}
	return b.String()
}
