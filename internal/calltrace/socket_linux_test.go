package calltrace

import (
	"fmt"
	"os"
	"testing"

	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/proto"
)

func TestAReportIsFoundByItsDevice(t *testing.T) {
	device := fmt.Sprintf("test:%d", os.Getpid())
	m := mounts.Mount{Path: "/mnt", Device: device, Super: []string{"rw", fmt.Sprint("user_id=", os.Geteuid())}}
	serve := func(device, operation string) (stop func()) {
		stop, err := Serve(device, func(uint32) Report { return Report{Calls: []Call{{Operation: operation}}} })
		if err != nil {
			t.Fatal(err)
		}
		return stop
	}
	defer serve(device+"1", "of another mount")()
	if _, err := Fetch(t.Context(), m); proto.KindOf(err) != proto.NotFound {
		t.Errorf("without a socket: %v", err)
	}
	stopPredecessor := serve(device, "old")
	defer serve(device, "new")()
	stopPredecessor()
	if report, err := Fetch(t.Context(), m); err != nil || report.Calls[0].Operation != "new" {
		t.Errorf("got %v, %v", report, err)
	}
}
