package linearizable

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/anishathalye/porcupine"
)

// logCall appends a record to a log, or reads the whole log. Its state is the log's length.
type logCall struct {
	write bool
	data  string
	final *string // the log after all calls
}

// apply takes the order of the appends from the final log. The checker would need exponential time
// to guess it.
func (c logCall) apply(length int) (bool, int) {
	if c.write {
		return strings.HasPrefix((*c.final)[min(length, len(*c.final)):], c.data), length + len(c.data)
	}
	return len(c.data) == length && strings.HasPrefix(*c.final, c.data), length
}

func (c logCall) String() string {
	if c.write {
		return fmt.Sprintf("append of %q", c.data)
	}
	return fmt.Sprintf("read: %q", c.data)
}

// appendLog has all threads append to one file and read it, with no lock. The file stays within a page.
func appendLog(r *round) error {
	const callsPerThread = 8
	var final string
	histories := make([][]porcupine.Operation, len(r.threads))
	err := r.withHandles(nil, anyOf(appendingRDWR), func(h *handle) error {
		return h.repeat(callsPerThread, func() (err error) {
			c, began := logCall{write: h.rand.IntN(3) != 0, final: &final}, r.now()
			data := fmt.Appendf(nil, "<%d:%d>", h.id, len(histories[h.id]))
			if c.write {
				err = h.write(0, data)
			} else {
				data, err = h.read(0, pageSize)
			}
			c.data = string(data)
			histories[h.id] = append(histories[h.id], h.record(began, c))
			return err
		})
	})
	if err != nil {
		return err
	}
	t, began := pick(r.rand, r.threads), r.now()
	data, err := os.ReadFile(r.path(t.mount, dataFile))
	if err != nil {
		return err
	}
	final = string(data)
	return checkHistory(0, append(slices.Concat(histories...), t.record(began, logCall{data: final, final: &final})))
}

func TestLogModel(t *testing.T) {
	var final string
	add := func(call, end int64, record string) porcupine.Operation {
		return porcupine.Operation{Call: call, Return: end, Input: logCall{true, record, &final}}
	}
	read := func(at int64, log string) porcupine.Operation {
		return porcupine.Operation{Call: at, Return: at, Input: logCall{false, log, &final}}
	}
	for name, c := range map[string]struct {
		legal   bool
		history []porcupine.Operation
	}{
		"overlapping appends": {true, []porcupine.Operation{add(1, 5, "a"), add(2, 3, "b"), read(4, "b"), read(9, "ba")}},
		"the wrong order":     {false, []porcupine.Operation{add(1, 2, "a"), add(3, 4, "b"), read(9, "ba")}},
		"a lost append":       {false, []porcupine.Operation{add(1, 2, "a"), add(3, 4, "b"), read(9, "a")}},
		"a repeated append":   {false, []porcupine.Operation{add(1, 2, "a"), read(9, "aa")}},
		"a stale read":        {false, []porcupine.Operation{add(1, 2, "a"), read(3, ""), read(9, "a")}},
	} {
		final = c.history[len(c.history)-1].Input.(logCall).data
		if err := checkHistory(0, c.history); (err == nil) != c.legal {
			t.Errorf("%s: %v", name, err)
		}
	}
}
