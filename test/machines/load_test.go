//go:build machines

package machines

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/distrifs/distrifs/test/internal/expect"
)

// A load is a run of the program in ./load. Its acknowledgements are counted outside the host,
// where a power cut cannot lose them.
type load struct {
	host   *host
	dir    string
	input  io.Closer
	rounds atomic.Int64

	done   chan struct{} // closed once the fields below are final
	stderr bytes.Buffer
	err    error
}

func startLoad(t *testing.T, h *host) *load {
	t.Helper()
	w := &load{host: h, done: make(chan struct{})}
	w.dir = h.run(t, isMounted+"; mktemp -d /mnt/distrifs/load.XXXXXX")
	cmd := h.shell(h.power, "exec ./load write "+w.dir)
	reader, writer := io.Pipe()
	cmd.Stdout, cmd.Stderr = writer, &w.stderr
	input, err := cmd.StdinPipe()
	expect.NoError(t, err, cmd.Start())
	w.input = input
	go func() {
		w.err = cmd.Wait()
		writer.Close()
	}()
	go func() {
		for lines := bufio.NewScanner(reader); lines.Scan(); {
			w.rounds.Add(1)
		}
		close(w.done)
	}()
	w.awaitProgress(t)
	return w
}

func (w *load) ended() bool {
	select {
	case <-w.done:
		return true
	default:
		return false
	}
}

// awaitProgress waits for a further file of each size.
func (w *load) awaitProgress(t *testing.T) {
	t.Helper()
	goal := w.rounds.Load() + 4
	until(t, func() error {
		if w.ended() {
			t.Fatalf("the load on %s has ended: %v: %s", w.host.name, w.err, &w.stderr)
		}
		if rounds := w.rounds.Load(); rounds < goal {
			return fmt.Errorf("the load on %s is stuck after %d rounds", w.host.name, rounds)
		}
		return nil
	})
}

// stop ends a load that must still be working.
func (w *load) stop(t *testing.T) {
	t.Helper()
	w.awaitProgress(t)
	w.input.Close()
	w.awaitEnd(t)
	expect.NoError(t, w.err)
}

// awaitEnd accepts that the load has died with its host, but not that a call has failed.
func (w *load) awaitEnd(t *testing.T) {
	t.Helper()
	until(t, func() error {
		if !w.ended() {
			return fmt.Errorf("the load on %s does not end", w.host.name)
		}
		return nil
	})
	if strings.Contains(w.stderr.String(), "load failed") {
		t.Fatalf("%s: %s", w.host.name, &w.stderr)
	}
}
