package volumes

import (
	"cmp"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func TestMain(m *testing.M) {
	cluster.WithoutRaceDetector()
	cluster.ShippedTimers()
	cluster.Main(m)
}

const chunkSize = 1 << 20

// scene is the cluster of one test, which runs in parallel with the others.
type scene struct {
	*cluster.Cluster
	t *testing.T
}

func newScene(t *testing.T, o cluster.Options) scene {
	t.Parallel()
	o.ChunkSize, o.Memory = cmp.Or(o.ChunkSize, chunkSize), o.DiskBytes == 0
	return scene{cluster.Start(t, o), t}
}

// oneLine replaces each run of white space with a space, so that a phrase can span columns and lines.
func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

// expect waits for a job, whose output must have the phrases.
func (s scene) expect(what string, job *cluster.Job, succeeds bool, phrases []string) string {
	s.t.Helper()
	out, err := job.Wait(cluster.JobLimit)
	if (err == nil) != succeeds {
		s.t.Fatalf("%s: %v\n%s", what, err, out)
	}
	expect.Contains(s.t, what, oneLine(out), phrases...)
	return out
}

func (s scene) says(command string, phrases ...string) string {
	s.t.Helper()
	return s.expect(command, s.Tool(strings.Fields(command)...), true, phrases)
}

func (s scene) refuses(command string, phrases ...string) {
	s.t.Helper()
	if out := s.expect(command, s.Tool(strings.Fields(command)...), false, phrases); strings.Count(out, "\n") != 1 {
		s.t.Errorf("%s prints more than a line:\n%s", command, out)
	}
}
