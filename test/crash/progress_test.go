package crash

import (
	"fmt"
	"os"
	"strconv"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// progress is a file outside the cluster in which a job notes how far it has come.
type progress struct{ file *os.File }

func newProgress(path string) (progress, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o644)
	return progress{f}, err
}

func (p progress) note(n int) error {
	_, err := p.file.WriteAt(fmt.Appendf(nil, "%09d", n), 0)
	return err
}

// awaitProgress waits until the job has noted at least n.
func awaitProgress(t *testing.T, job *cluster.Job, path string, n int) {
	t.Helper()
	expect.While(t, job, cluster.JobLimit, fmt.Sprint("the job reaches step ", n), func() error {
		if last := noted(path); last < n {
			return fmt.Errorf("it is at step %d", last)
		}
		return nil
	})
}

// noted is the number that was noted last; -1: none.
func noted(path string) int {
	text, err := os.ReadFile(path)
	if err != nil {
		return -1
	}
	n, err := strconv.Atoi(string(text)) // Sscan takes it for an octal number
	if err != nil {
		return -1
	}
	return n
}
