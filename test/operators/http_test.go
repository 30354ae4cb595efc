package operators

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

const limit = 2 * time.Minute

// shipped reads a file of the repository.
func shipped(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile("../../" + path)
	expect.NoError(t, err)
	return string(text)
}

func program(t *testing.T, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		t.Fatalf("%v; run 'test/deps full'", err)
	}
	return path
}

// matches returns the first group of each match.
func matches(pattern, text string) (found []string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		found = append(found, match[1])
	}
	return found
}

func get(address, path string) (status int, body string, err error) {
	reply, err := (&http.Client{Timeout: 10 * time.Second}).Get("http://" + address + path)
	if err != nil {
		return 0, "", err
	}
	defer reply.Body.Close()
	text, err := io.ReadAll(reply.Body)
	return reply.StatusCode, string(text), err
}

// await waits for a reply with the status that contains text, and returns it.
func await(t *testing.T, address, path string, status int, text string) (body string) {
	t.Helper()
	cluster.Until(t, limit, fmt.Sprintf("%s%s gives %d with %q", address, path, status, text), func() (err error) {
		var got int
		if got, body, err = get(address, path); err == nil && (got != status || !strings.Contains(body, text)) {
			err = fmt.Errorf("%d %.200q", got, body)
			time.Sleep(100 * time.Millisecond)
		}
		return err
	})
	return body
}

// httpAddress returns the port that a running process has logged.
func httpAddress(t *testing.T, p *cluster.Process) string {
	t.Helper()
	found := matches(`http=(127\.0\.0\.1:\d+)`, p.Output())
	if len(found) == 0 {
		t.Fatalf("%s logs no HTTP address", p.Name)
	}
	return found[len(found)-1]
}
