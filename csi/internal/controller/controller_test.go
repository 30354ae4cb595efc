package controller

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"path"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distrifs/distrifs/proto"
)

func TestSlowCreationOutlastsItsCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, result, runs := newCreations(t.Context(), slog.New(slog.DiscardHandler)), make(chan error), 0
		call := func() error {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			return table.run(ctx, "/v", func(ctx context.Context) error {
				runs++
				return errors.Join(<-result, ctx.Err())
			})
		}
		for range 2 {
			if err := call(); status.Code(err) != codes.Aborted {
				t.Fatalf("while it runs: %v", err)
			}
		}
		failure := errors.New("no room")
		result <- failure
		synctest.Wait()
		if err := call(); !errors.Is(err, failure) || errors.Is(err, context.Canceled) || runs != 1 {
			t.Fatalf("after it failed unseen: %v, in %d runs", err, runs)
		}
		close(result)
		if err := call(); err != nil || runs != 2 {
			t.Fatalf("after the failure was reported: %v, in %d runs", err, runs)
		}
	})
}

// A controller must recognize the volumes of its predecessor.
func TestStoredForms(t *testing.T) {
	tiered, err := parseClass(map[string]string{"label": "ssd", "coldLabel": "hdd"})
	if p := tiered.policy; err != nil || p.After != proto.DefaultEncodeAfter || !strings.HasSuffix(tiered.String(), " coldLabel=hdd") {
		t.Errorf("a class with tiers: %v, %v", tiered, err)
	}
	c, err := parseClass(map[string]string{"erasure": "4+2", "spread": "rack", "label": "ssd", "inodes": "1000", "mode": "0770"})
	if err != nil {
		t.Fatal(err)
	}
	const want = `{"source":"/a/data","class":"replicas=0 minReplicas=0 spread=2 erasure=4+2 after=3600000000000 label=ssd inodes=1000 mode=770"}`
	if got, err := json.Marshal(record{"/a/data", c.String()}); err != nil || string(got) != want {
		t.Errorf("the record is %s, %v", got, err)
	}
	if got := entryName(""); got != "_e3b0c44298fc1c149afbf4c8996fb924" {
		t.Errorf("the hashed name is %s", got)
	}
}

func FuzzNames(f *testing.F) {
	for _, name := range []string{"pvc-1", "..", "a/b", ".snapshots", clonePrefix, "data", "a\x00", "a\n", strings.Repeat("x", 300)} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		entry := entryName(name)
		v := volume{path.Join("/k8s", entry), true}
		if path.Dir(v.root) != "/k8s" || len(entry) > 63 || strings.HasPrefix(entry, ".") {
			t.Fatalf("%q becomes %q", name, entry)
		}
		if root, got, ok := parseSnapshotID(v.snapshotID(entry)); !ok || root != v.root || got != entry {
			t.Fatalf("%q is the snapshot %q of %q: %v", v.snapshotID(entry), got, root, ok)
		}
	})
}
