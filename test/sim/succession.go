package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/proto"
)

// lineage is a mount whose workers follow each other, by a handover or after a crash. It holds a locked
// file and an unlinked one, and makes directories that are acknowledged before they are durable.
type lineage struct {
	*round
	host       string
	memory     []byte // of the store
	generation uint64
	worker     *hooks.Succession
	mount      *mount
	held       holder

	dir  proto.InodeID
	made int
}

// replaceWorkers checks that no name, lock or open file is lost on the way, while the round's other
// faults happen.
func (r *round) replaceWorkers(random *rand.Rand) error {
	rival, err := r.visitor("rival")
	if err != nil {
		return err
	}
	defer rival.close()
	l := &lineage{round: r, host: r.uniqueName("lineage"), memory: make([]byte, 6*storePart)}
	if err := l.begin(); err != nil {
		return fmt.Errorf("start %s: %w", l.host, err)
	}
	defer func() { _ = l.mount.close() }()
	for range 1 + random.IntN(3) {
		crash := coin(random)
		r.history.note("the worker of %s is replaced; crash: %v", l.host, crash)
		if err := l.makeDirs(random.IntN(40)); err != nil {
			return fmt.Errorf("%s: mkdir: %w", l.host, err)
		}
		if err := l.replace(crash, upTo(random, time.Second)); err != nil {
			return fmt.Errorf("replace the worker of %s; crash: %v: %w", l.host, crash, err)
		}
		if err := l.verify(rival); err != nil {
			return fmt.Errorf("%s; crash: %v: %w", l.host, crash, err)
		}
		r.history.count("workers replaced")
	}
	return nil
}

const storePart = 64 << 10

// start builds the next worker on a copy of the store, which the last one can no longer change.
func (l *lineage) start() (err error) {
	l.memory = slices.Clone(l.memory)
	l.generation++
	part := func(n int) []byte { return l.memory[n*storePart:][:storePart] }
	p := &process{host: l.host, network: l.network}
	opts := l.clientOptions(p, healTime)
	opts.NamesBehind = true
	l.worker, err = hooks.NewSuccession(l.group.addresses(nil), opts, &succession.Store{
		Generation: l.generation, Session: succession.NewCell[succession.Session](part(0)), Failed: succession.NewTable(part(1), 8),
		Unsynced: succession.NewTable(part(2), 40), Locks: succession.NewTable(part(3), 48),
		Queued: succession.NewTable(l.memory[4*storePart:], 256),
	})
	if err == nil {
		l.mount = &mount{process: p, client: l.worker.Client()}
	}
	return err
}

func (l *lineage) begin() error {
	ctx := context.Background()
	if err := l.admitted(func() (*mount, error) {
		clear(l.memory)
		if err := l.start(); err != nil {
			return nil, err
		}
		err := l.worker.Connect(ctx)
		if err != nil {
			l.mount.process.kill()
		}
		return l.mount, err
	}); err != nil {
		return err
	}
	c := l.mount.client
	err := l.withSpace(func() error {
		dir, err := c.Mkdir(ctx, root, proto.RootInode, l.host, 0o777)
		l.dir = dir.Inode
		return err
	})
	for _, f := range []**client.File{&l.held.locked, &l.held.unlinked} {
		err = errors.Join(err, l.withSpace(func() (err error) {
			*f, err = c.CreateInode(ctx, root, l.dir, fmt.Sprint("file", f == &l.held.locked), 0o666, unix.O_RDWR)
			return err
		}))
	}
	if err != nil {
		return err
	}
	_, err = l.held.locked.SetLock(ctx, heldLock, false)
	return errors.Join(err, writeSynced(l.held.unlinked, heldContent, 0), l.withSpace(func() error { return c.Unlink(ctx, root, l.dir, "filefalse") }))
}

func (l *lineage) makeDirs(count int) error {
	for ; count > 0; count, l.made = count-1, l.made+1 {
		if err := l.withSpace(func() error {
			_, err := l.mount.client.Mkdir(context.Background(), root, l.dir, fmt.Sprint(l.made), 0o777)
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}

func (l *lineage) replace(crash bool, gap time.Duration) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), healTime)
	defer cancel()
	var from *succession.Handover
	for done := crash; !done; done = err == nil {
		if ctx.Err() != nil {
			return err
		}
		from = &succession.Handover{}
		if err = errors.Join(l.worker.Leave(ctx), l.worker.HandOver(ctx, from)); err != nil {
			time.Sleep(time.Second)
		}
	}
	old := l.mount
	old.process.kill()
	time.Sleep(time.Millisecond + gap) // until it has nothing left to do
	err = l.start()
	if old.lose(l.cluster); err == nil {
		err = l.worker.Inherit(from)
	}
	if err != nil {
		return err
	}
	for _, f := range []**client.File{&l.held.locked, &l.held.unlinked} {
		*f = l.worker.InheritFile((*f).Inode(), root, unix.O_RDWR, nil, 0)
	}
	l.worker.Resume(func(context.Context) {})
	return nil
}

func (l *lineage) verify(rival *mount) error {
	ctx := context.Background()
	if err := l.mount.client.SyncDir(ctx, l.dir); err != nil {
		return err
	}
	dir, err := rival.client.GetAttr(ctx, l.dir)
	if err != nil || int(dir.Nlink) != 2+l.made {
		return fmt.Errorf("%d directories were made, and their parent has %d links, error %v", l.made, dir.Nlink, err)
	}
	return l.held.verify(rival)
}
