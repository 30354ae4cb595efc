package remote

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/client"
)

func TestOnlyEntriesOfOneDirectoryChangeTogether(t *testing.T) {
	var many []string
	for i := range maxTogether + 1 {
		many = append(many, fmt.Sprint("/many/", i))
	}
	rounds := [][]string{
		{"/a", "/b"}, {"/a/x", "/a/y"}, {"/a/x"}, {"/a/."}, {"/a/z"}, {"/a/z/"}, {"/a/z/w"},
		many[:maxTogether], many[maxTogether:],
	}
	synctest.Test(t, func(t *testing.T) {
		conns := newConnections("test")
		conns.clients["m"] = new(client.Client)
		var locations []Location
		for _, name := range slices.Concat(rounds...) {
			locations = append(locations, Location{Master: "m", Path: name})
		}
		var mu sync.Mutex
		began, got := time.Now(), map[int][]string{}
		err := conns.EachTogether(t.Context(), locations, func(_ *client.Client, l Location) error {
			round := int(time.Since(began) / time.Second)
			time.Sleep(time.Second)
			mu.Lock()
			defer mu.Unlock()
			got[round] = append(got[round], l.Path)
			return errors.New(l.Path)
		})
		for i, want := range rounds {
			if !slices.Equal(slices.Sorted(slices.Values(got[i])), slices.Sorted(slices.Values(want))) {
				t.Errorf("round %d has %q, want %q", i, got[i], want)
			}
		}
		if want := strings.Join(slices.Concat(rounds...), "\n"); err == nil || err.Error() != want {
			t.Errorf("the errors are %q, want %q", err, want)
		}
	})
}
