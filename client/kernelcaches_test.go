package client

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client/clienttest"
	"github.com/distrifs/distrifs/proto"
)

type droppedPages struct {
	noCaches
	inodes sync.Map
}

func (d *droppedPages) DropPages(ino proto.InodeID) { d.inodes.Store(ino, true) }

func TestPagesGoWithTheirLease(t *testing.T) { // G3
	for name, lose := range map[string]func(*testing.T, *clienttest.Cluster, *Client){
		"partition":   func(_ *testing.T, cluster *clienttest.Cluster, _ *Client) { cluster.Mute(true) },
		"reconnect":   func(_ *testing.T, _ *clienttest.Cluster, c *Client) { c.sessions.Resync() },
		"session end": func(_ *testing.T, _ *clienttest.Cluster, c *Client) { c.leases.Expire() },
		"eviction": func(t *testing.T, _ *clienttest.Cluster, c *Client) {
			c.leases.mu.Lock()
			c.leases.limit = 4
			c.leases.mu.Unlock()
			for i := range 8 {
				must(t, c.MkdirAll(t.Context(), fmt.Sprint("/", i), 0o755))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := clienttest.New(t, clienttest.Options{LeaseTime: time.Second, SessionTimeout: time.Minute})
			defer cluster.Mute(false)
			c, kernel := connect(t, cluster, checked), &droppedPages{}
			f := create(t, connect(t, cluster, checked), "/file")
			must(t, f.Close())
			c.SetCaches(kernel)
			eventually(t, "pages are cacheable", func() bool {
				_, err := c.GetAttr(t.Context(), f.Inode())
				return err == nil && c.KeepsPages(f.Inode())
			})
			lose(t, cluster, c)
			eventually(t, "the pages are dropped", func() bool {
				_, dropped := kernel.inodes.Load(f.Inode())
				return dropped
			})
		})
	}
}

// lateKernel applies a reply with an entry only when a recall waits for it.
type lateKernel struct {
	immediateCaches
	client *Client
}

func (k lateKernel) AwaitEntries(_ context.Context, dir proto.InodeID) {
	k.client.EntriesApplied(dir, []string{"late"})
}

func TestALateEntryIsInvalidated(t *testing.T) { // G4
	a, b, kernel := toldOf(t)
	close(kernel.locked)
	a.SetCaches(lateKernel{immediateCaches{kernel}, a})
	must(t, b.RenamePath(t.Context(), "/file", "/late"))
	if kernel.has("late") {
		t.Errorf("only %q were invalidated", kernel.dropped)
	}
}
