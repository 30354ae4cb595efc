package keeper

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/proto"
)

func TestAWorkerReportsTheKindOfItsError(t *testing.T) {
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer read.Close()
	fmt.Fprint(write, "noise without a line end")
	(&Worker{status: write}).Report(fmt.Errorf("two\nlines: %w", proto.Conflict))
	if got, _ := readStatus(read); got != (WorkerError{proto.Conflict, "two; lines: locked"}) {
		t.Errorf("got %+v", got)
	}
	if got, _ := readStatus(strings.NewReader("\x00failed\n")); got != (WorkerError{Text: "failed"}) {
		t.Errorf("from a worker of 0.5.0: %+v", got)
	}
}

func TestAMountOutlivesAFirstWorkerThatIsKilledBeforeItReports(t *testing.T) {
	const variable = "_DISTRIFS_TEST_MOUNTPOINT"
	if Started() == First {
		w, err := Join()
		if err != nil {
			t.Fatal(err)
		}
		store, _, err := w.TakeOver(t.Context(), nil)
		if point := os.Getenv(variable); err == nil && point != "" {
			err = store.Kernel.Store(succession.Kernel{Mountpoint: point})
		}
		if err == nil {
			err = syscall.Kill(os.Getpid(), syscall.SIGKILL)
		}
		t.Fatal(err)
	}
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for point, want := range map[string]error{"/mounted": nil, "": errKilled} {
		m, err := Start(t.Context(), Command{Program: program, Args: []string{"-test.run=^" + t.Name() + "$"}, Env: []string{variable + "=" + point}})
		if !errors.Is(err, want) {
			t.Fatalf("with the mount point %q: %v, want %v", point, err, want)
		}
		if err == nil {
			if _, serving := m.Worker(); serving {
				t.Error("the dead worker counts as serving, so none would replace it")
			}
			m.Close()
		}
	}
}
