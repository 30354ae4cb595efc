package sentinel

import (
	"context"
	"errors"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// lookUpPatience is limited because the helper needs the lock of the root, whose holder may wait for the caller.
const lookUpPatience = 5 * time.Second

// finder has its own helper, whose other requests are ordinary ones. A secret name marks its LOOKUP, because
// the mount may not know the helper's thread ID.
type finder struct {
	helper
	turns   syncx.LockTable[struct{}]
	pending atomic.Pointer[pendingLookUp]
}

type pendingLookUp struct {
	name string
	ino  proto.InodeID
	done chan struct{}
}

// lookUpName is too long for any entry.
func lookUpName(secret uint64) string { return dirName + strconv.FormatUint(secret, 16) }

// LookUp makes the kernel send a LOOKUP that stands for a regular file, and returns the kernel's size after it.
// aside puts it in a Sentinel's directory, which needs no lock of the root while the kernel has that.
func (t *Toucher) LookUp(ctx context.Context, ino proto.InodeID, aside bool) (uint64, error) {
	if t == nil {
		return 0, errNoHelper
	}
	f := &t.finder
	endTurn, err := f.turns.Lock(ctx, struct{}{})
	if err != nil {
		return 0, err
	}
	kind, secret, size := jobLookUp, rand.Uint64(), uint64(0)
	if aside {
		kind = jobLookUpAside
	}
	p := &pendingLookUp{lookUpName(secret), ino, make(chan struct{})}
	f.mu.Lock()
	f.warmUp()
	ctx, cancel := context.WithTimeout(ctx, lookUpPatience)
	defer cancel()
	go func() {
		defer close(p.done)
		defer endTurn()
		defer f.mu.Unlock()
		f.pending.Store(p)
		defer f.pending.Store(nil)
		size, err = f.ask(job{kind: kind, device: t.device, number: secret})
	}()
	select {
	case <-p.done:
		return size, err
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// LooksUp returns the file that a name stands for, only once, and a channel that closes when the helper has
// applied the reply. That is nil for any other name.
func (t *Toucher) LooksUp(name string) (proto.InodeID, <-chan struct{}) {
	if t != nil {
		if p := t.finder.pending.Load(); p != nil && p.name == name && t.finder.pending.CompareAndSwap(p, nil) {
			return p.ino, p.done
		}
	}
	return 0, nil
}

// lookUp is the helper's part.
func lookUp(j job) (size uint64, err error) {
	dir, err := reach(j.device, 0, false)
	if err != nil {
		return 0, err
	}
	defer unix.Close(dir)
	var st unix.Statx_t
	path := lookUpName(j.number)
	if j.kind == jobLookUpAside {
		path = dirName + "/" + path
	}
	stat := func() error { return unix.Statx(dir, path, unix.AT_STATX_DONT_SYNC, unix.STATX_SIZE, &st) }
	if err = stat(); err == nil && stat() == nil { // the failure of the second removes the dentry
		err = errors.New("the name outlasts its lookup")
	}
	return st.Size, err
}
