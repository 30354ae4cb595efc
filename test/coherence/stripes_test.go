package coherence

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/test/cluster"
)

func init() { cluster.Register("stripes", writeStripes) }

// Hosts that write alternate stripes of a growing file make at most 0.1 calls to the master per write.
func TestStripesCostFewCalls(t *testing.T) {
	cluster.NeedsLeases(t)
	address := fmt.Sprint("127.0.0.1:", cluster.FreePort(t))
	c := cluster.Start(t, cluster.Options{
		Background:   -1,
		Chunkservers: 1, Memory: true, Plain: true, Open: true, MasterArgs: []string{"--http", address},
	})
	mounts := []string{c.Mount().Path, c.Mount().Path, c.Mount().Path}
	for _, test := range []struct{ hosts, size, stripes int }{{2, 256 << 10, 260}, {3, 47008, 600}} {
		args := append([]string{address, fmt.Sprint(test.size), fmt.Sprint(test.stripes)}, mounts[:test.hosts]...)
		out, err := c.Job("stripes", args...).Wait(cluster.JobLimit)
		if t.Log(out); err != nil {
			t.Errorf("%+v: %v", test, err)
		}
	}
}

var requestCount = regexp.MustCompile(`(?m)^distrifs_master_request_duration_seconds_count\{op="(\w+)"\} (\d+)$`)

// clientCalls adds the master's counts of calls, times sign, to calls.
func clientCalls(address string, sign int, calls map[string]int) error {
	reply, err := http.Get("http://" + address + "/metrics")
	if err != nil {
		return err
	}
	defer reply.Body.Close()
	text, err := io.ReadAll(reply.Body)
	for _, match := range requestCount.FindAllStringSubmatch(string(text), -1) {
		n, _ := strconv.Atoi(match[2]) // digits
		if calls[match[1]] += sign * n; calls[match[1]] == 0 {
			delete(calls, match[1])
		}
	}
	return err
}

// writeStripes takes the master's HTTP address, the size of a stripe, their number per host, and the
// mounts. The hosts keep in step, so each new chunk is contended, whatever the machine's load.
func writeStripes(args []string) error {
	const warmUp = 10
	size, err := strconv.Atoi(args[1])
	orPanic(err)
	stripes, err := strconv.Atoi(args[2])
	orPanic(err)
	var files []*os.File
	for _, mount := range args[3:] {
		f, err := os.OpenFile(filepath.Join(mount, "stripes-"+args[1]), os.O_RDWR|os.O_CREATE, 0o644)
		orPanic(err)
		defer f.Close()
		files = append(files, f)
	}
	content := func(stripe int) []byte { return bytes.Repeat([]byte{byte(1 + stripe%255)}, size) }
	calls := map[string]int{}
	for k := range stripes {
		if k == warmUp {
			orPanic(clientCalls(args[0], -1, calls))
		}
		var hosts errgroup.Group
		for rank, f := range files {
			hosts.Go(func() error {
				stripe := k*len(files) + rank
				_, err := f.WriteAt(content(stripe), int64(stripe*size))
				return err
			})
		}
		orPanic(hosts.Wait())
	}
	orPanic(clientCalls(args[0], 1, calls))
	sum, writes := 0, (stripes-warmUp)*len(files)
	for _, n := range calls {
		sum += n
	}
	fmt.Printf("%d calls for %d writes: %v", sum, writes, calls)
	if calls["Acquire"] == 0 || 10*sum > writes {
		return errors.New("too many calls, or none were counted")
	}
	got := make([]byte, size)
	for stripe := range stripes * len(files) {
		if _, err := files[0].ReadAt(got, int64(stripe*size)); err != nil || !bytes.Equal(got, content(stripe)) {
			return fmt.Errorf("stripe %d is wrong: %v", stripe, err)
		}
	}
	return nil
}
