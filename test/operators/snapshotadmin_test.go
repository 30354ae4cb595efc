package operators

import (
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

func TestSnapshotsAreTakenListedAndScheduled(t *testing.T) {
	l := newLocal(t)
	l.up("--port", strconv.Itoa(l.port))
	l.Shell(l.mount, "mkdir v; head -c 1M /dev/urandom >v/file")
	l.refused([]string{`"/"`}, "snapshot", "create", ":/v", "a/b")
	l.refused([]string{"no snapshot named"}, "snapshot", "delete", ":/v", "absent")
	l.refused([]string{"not a directory"}, "snapshot", "create", ":/v/file", "s")
	l.refused([]string{"whole number of seconds"}, "snapshot", "schedule", ":/v", "--every", "1500ms", "--keep", "1")
	l.refused([]string{"at most 4095"}, "snapshot", "schedule", ":/v", "--every", "1h", "--keep", "5000")
	l.refused([]string{"no schedule"}, "snapshot", "schedule", ":/v", "--every", "1h", "--remove")
	if out := l.must("snapshot", "create", l.mount+"/v", "one"); !strings.Contains(out, "is now a volume") || strings.Contains(out, "warning") {
		t.Errorf("a refused command has made the volume, or this one does not say so:\n%s", out)
	}
	l.refused([]string{"already has a snapshot"}, "snapshot", "create", ":/v", "one")
	l.Shell(l.mount, "rm v/file; mkdir -p w/.snapshots")
	if out := l.must("snapshot", "create", ":/w", "hidden"); !strings.Contains(out, "hides the snapshots") {
		t.Errorf("no warning of the ordinary .snapshots:\n%s", out)
	}

	var rows []struct {
		Name, Path, Schedule string
		Frees                json.Number `json:"exclusive_bytes"`
	}
	until := func(what string, met func() bool) {
		cluster.Until(t, cluster.StartLimit, what, func() error {
			out := l.must("snapshot", "list", "--json", ":/v")
			if err := json.Unmarshal([]byte(out), &rows); err != nil || !met() {
				return errors.New(out)
			}
			return nil
		})
	}
	until("only the snapshot has the file", func() bool {
		return len(rows) == 1 && rows[0].Path == "/v/.snapshots/one" && rows[0].Frees == "1048576"
	})
	l.must("snapshot", "schedule", ":/v", "--every", "1s", "--keep", "1")
	until("the rule has run", func() bool { return len(rows) == 2 && rows[1].Schedule == "1s" })
	first := rows[1].Name
	until("it has replaced its snapshot", func() bool { return len(rows) == 2 && rows[0].Name == "one" && rows[1].Name > first })
	l.must("snapshot", "schedule", ":/v", "--every", "1s", "--remove")
	l.must("snapshot", "delete", ":/v", "one")
	l.Shell(l.mount, "test ! -e v/.snapshots/one")
}
