package sysmon

import (
	"errors"
	"io/fs"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// slackened lists the threads that have the monitor's slack.
func slackened(t *testing.T) []string {
	ids, err := threads()
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(ids, func(id string) bool {
		have, _ := os.ReadFile(slackFile(id))
		return strings.TrimSpace(string(have)) != slack
	})
}

func TestOnlyTheMonitorKeepsTheSlack(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	err := Relax(t.Context())
	if os.Geteuid() != 0 && errors.Is(err, fs.ErrPermission) {
		t.Skip("needs CAP_SYS_NICE")
	}
	if err != nil {
		t.Fatal(err)
	}

	// Each of these goroutines gets a thread of its own, with the slack as if it had inherited it.
	const workers = 16
	ids := make(chan string)
	for range workers {
		go func() {
			runtime.LockOSThread()
			ids <- strconv.Itoa(syscall.Gettid())
			<-t.Context().Done()
		}()
	}
	var working []string
	for range workers {
		working = append(working, <-ids)
	}
	for _, id := range working {
		if err := os.WriteFile(slackFile(id), []byte(slack), 0); err != nil {
			t.Fatal(err)
		}
	}

	for deadline := time.Now().Add(time.Minute); len(slackened(t)) > 1 && time.Now().Before(deadline); {
		time.Sleep(10 * time.Millisecond)
	}
	if left := slackened(t); len(left) != 1 || slices.Contains(working, left[0]) {
		t.Errorf("threads %v have the slack; want one that runs no goroutine (%v do)", left, working)
	}
}
