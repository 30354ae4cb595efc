package keeper

import (
	"fmt"
	"os"
	"strings"
	"testing"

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
