package gc

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/nodetest"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/proto"
)

func TestAnAnnouncedFileReachesTheTrashWithItsData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3)
		g := start(c, &world{})
		storetest.Apply(t, c.Store, &state.SetTrash{TrashSetting: state.TrashSetting{Keep: time.Hour}})
		ino := storetest.AddFile(t, c.Store, "f1", 1, 2, 3).Inode
		storetest.Apply(t, c.Store, &state.Commit{Inode: ino, Growing: true})
		unlinkFirst(t, c)
		time.Sleep(time.Minute)
		storetest.Apply(t, c.Store, &state.RecoverLength{Inode: ino, Size: proto.BlockSize})
		time.Sleep(time.Minute)
		if got := g.TrashBytes(); got != proto.BlockSize {
			t.Errorf("the trash has %d bytes", got)
		}
	})
}

func TestDeletionsForMaxAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, log := nodetest.New(t, 3), &bytes.Buffer{}
		c.Log = slog.New(slog.NewTextHandler(log, nil))
		start(c, &world{})
		storetest.Apply(t, c.Store, &state.SetTrash{TrashSetting: state.TrashSetting{Keep: time.Minute, Max: 1 << 20}})
		for _, size := range []uint64{1 << 20, 1 << 20, 2 << 20} {
			c.AddChunk(size, 1, 2, 3)
		}
		for _, name := range []string{"f1", "f2", "f3"} {
			storetest.Apply(t, c.Store, &state.Unlink{Parent: proto.RootInode, Name: []byte(name)})
		}
		var ages state.Ages
		began := time.Now()
		c.Store.Read(func(st *state.State) { ages = state.AgesOf(st, began, nil) })
		c.Tasks.Go((&Reaper{Store: c.Store, Log: c.Log, Ages: func() state.Ages { return ages.After(time.Since(began)) }}).ExpireTrash)
		time.Sleep(2 * time.Minute)
		c.Tasks.Stop()
		if strings.Count(log.String(), "trash gave way") != 2 {
			t.Errorf("want events for f1 and f3, but not for the expiry of f2:\n%s", log)
		}
	})
}

func TestAWriteTakesNoTrashDuringAReboot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 4)
		g := start(c, &world{})
		storetest.Apply(t, c.Store, &state.SetTrash{TrashSetting: state.TrashSetting{Keep: 24 * time.Hour}})
		c.AddChunk(1<<20, 1, 2, 3)
		unlinkFirst(t, c)
		c.Kill(4)
		time.Sleep(time.Minute)
		if g.yieldTrash(t.Context(), g.yielding.round(), 1) || g.TrashBytes() == 0 {
			t.Fatal("the trash gave way while a chunkserver may return")
		}
		time.Sleep(health.GoneAfter)
		if !g.yieldTrash(t.Context(), g.yielding.round(), 1) || g.TrashBytes() != 0 {
			t.Error("the trash stays although the chunkserver is gone")
		}
	})
}
