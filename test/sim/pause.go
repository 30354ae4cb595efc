package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
)

// pause is one absence of a client. Goroutines cannot be frozen, so the client's links are held
// instead: as after SIGSTOP, its leases run out and what it had sent arrives late.
type pause struct {
	*round
	absent, rival *mount
	rivalDies     bool // with files open, instead of closing them
	lasts         time.Duration
	over          chan struct{} // closed when the client is reachable again
}

// pausedFile is a file that the absent client has open.
type pausedFile struct {
	*pause
	random *rand.Rand
	file   *client.File
}

// pauseScript is what happens to one file. Each step returns what it finds violated.
type pauseScript struct {
	before func() error // the client, before it leaves
	during func() error // the client, at some time while it is away
	rival  func() error // another client, likewise
	after  func() error // the client, when it is back
	check  func(reader *mount) error
}

// pauseClient takes a client away while it has files open, each with a random script.
func (r *round) pauseClient(random *rand.Rand) (err error) {
	p := &pause{round: r, rivalDies: random.IntN(3) == 0, over: make(chan struct{})}
	// Within the lease time, beyond it, or beyond the session timeout.
	p.lasts = oneOf(random, time.Second, leaseTime, 2*leaseTime, 3*leaseTime) + upTo(random, leaseTime)
	if p.absent, err = r.visitor("absent"); err != nil {
		return err
	}
	defer p.absent.close()
	if p.rival, err = r.visitor("rival"); err != nil {
		return err
	}
	closeRival := sync.OnceValue(func() error {
		if p.rival.lost {
			return nil
		}
		return p.rival.close()
	})
	defer closeRival()
	files, scripts, err := p.prepare(random)
	if err != nil {
		return err
	}
	var absent, rival sync.WaitGroup
	if random.IntN(3) == 0 {
		if err := p.readSharedFiles(p.absent, &absent, p.lasts, p.over); err != nil {
			return err
		}
	}
	for i, script := range scripts {
		files[i].step("before", script.before)
	}
	time.Sleep(upTo(random, oneOf(random, time.Millisecond, 2*time.Second)))
	p.leave(random)
	for i, script := range scripts {
		f := files[i]
		during, after := upTo(random, p.lasts), oneOf(random, 0, upTo(random, 3*time.Second))
		active, rivalAt := coin(random), upTo(random, p.lasts/2)
		absent.Go(func() {
			if time.Sleep(during); active {
				f.step("during", script.during)
			}
			<-p.over
			time.Sleep(after)
			f.step("after", script.after)
		})
		rival.Go(func() {
			time.Sleep(rivalAt)
			f.step("rival", script.rival)
		})
	}
	if rival.Wait(); p.rivalDies {
		err = p.loseRival(random)
	} else if coin(random) { // then no lease shows that it was there
		err = closeRival()
	}
	absent.Wait()
	for i, script := range scripts {
		files[i].step("check", func() error { return errors.Join(script.check(p.absent), script.check(r.mounts[0])) })
	}
	return err
}

func (p *pause) prepare(random *rand.Rand) (files []*pausedFile, scripts []pauseScript, err error) {
	type kind struct {
		name   string
		flags  uint32
		script func(*pausedFile) pauseScript
	}
	for range 1 + random.IntN(4) {
		k := oneOf(random,
			kind{"private", oneOf[uint32](random, 0, unix.O_APPEND), (*pausedFile).private},
			kind{"a shared log", unix.O_APPEND, (*pausedFile).sharedLog},
			kind{"overwritten", 0, (*pausedFile).overwritten},
			kind{"striped", 0, (*pausedFile).striped},
			kind{"locked", 0, (*pausedFile).locked})
		f := &pausedFile{pause: p, random: fork(random)}
		if f.file, err = p.createFile(p.absent, k.flags); err != nil {
			return nil, nil, err
		}
		p.history.note("inode %v of %s is %s, flags %#o", f.file.Inode(), p.absent.process.host, k.name, k.flags)
		files, scripts = append(files, f), append(scripts, k.script(f))
	}
	return files, scripts, nil
}

// leave cuts the client off, from everybody or from the master alone. A master that restarts
// meanwhile forgets its leases and locks.
func (p *pause) leave(random *rand.Rand) {
	host, peers := p.absent.process.host, namesOf(p.group.all)
	if random.IntN(3) > 0 {
		peers = append(peers, p.chunkservers[:]...)
	}
	each := func(do func(link)) {
		for _, peer := range peers {
			do(link{host, peer})
			do(link{peer, host})
		}
	}
	p.history.note("%s is cut off from %v, for %v", host, peers, p.lasts)
	each(p.network.part)
	p.after(p.lasts, func() {
		p.history.note("%s is back", host)
		each(p.network.heal)
		close(p.over)
	})
	if random.IntN(3) == 0 {
		p.after(upTo(random, oneOf(random, time.Second, p.lasts)), p.restartLeader)
	}
}

func (p *pause) restartLeader() {
	m := p.group.leader()
	p.history.note("%s restarts", m.name)
	m.kill()
	m.start()
}

// loseRival takes the rival's power while it writes a file of its own. The leader may restart
// before the rival's session expires, so that its files are unknown, or afterwards.
func (p *pause) loseRival(random *rand.Rand) error {
	f, err := p.createFile(p.rival, 0)
	if err == nil {
		err = writeRun(f, run{1 + random.Int64N(6000), rivalNumber}, 0)
	}
	p.history.note("%s loses its power", p.rival.process.host)
	p.history.count("deaths of a paused client's rival")
	if p.rival.lose(p.cluster); random.IntN(4) > 0 {
		p.after(upTo(random, oneOf(random, time.Second, p.lasts)), p.restartLeader)
	}
	return err
}

// asRival opens the file for writing at the rival. A rival that is going to die leaves it open.
func (f *pausedFile) asRival(use func(*client.File) error) error {
	if !f.rivalDies {
		return f.rival.with(f.file.Inode(), unix.O_RDWR, use)
	}
	file, err := f.rival.client.OpenInode(context.Background(), root, f.file.Inode(), unix.O_RDWR)
	if err != nil {
		return err
	}
	return use(file)
}

// readSharedFiles has a client read the workers' files across a fault. The calls are part of
// the history, so a cache that outlives its lease is found.
func (r *round) readSharedFiles(m *mount, running *sync.WaitGroup, lasts time.Duration, over <-chan struct{}) error {
	if err := r.load.open(m); err != nil {
		return err
	}
	w := r.load.worker(mountCount+int(r.cluster.names.Add(1)), m)
	name, entry := oneOf(w.random, dataFiles...), slot(w.random.IntN(slotCount))
	read := func() {
		w.makeFileCall(name, fileCall{what: "size"})
		w.makeFileCall(name, fileCall{what: "read", n: 16 << 10})
		w.makeNameCall(nameCall{what: "stat", from: entry})
	}
	read()
	running.Go(func() {
		time.Sleep(upTo(w.random, lasts))
		read()
		<-over
		read()
	})
	return nil
}

func (f *pausedFile) step(name string, run func() error) {
	f.history.note("inode %v: %s begins", f.file.Inode(), name)
	if err := run(); err != nil {
		f.history.violate(fmt.Errorf("%s: inode %v, %s: %w", pauses, f.file.Inode(), name, err))
	}
	f.history.note("inode %v: %s ends", f.file.Inode(), name)
}

// write writes as the absent client, and sometimes syncs.
func (f *pausedFile) write(r run, off int64) (synced bool, err error) {
	if err = writeRun(f.file, r, off); err == nil && f.random.IntN(3) == 0 {
		err = f.file.Sync(context.Background())
		synced = err == nil
	}
	f.history.note("inode %v: write %v at %d: synced %v, error %v", f.file.Inode(), content{r}, off, synced, err)
	return synced, err
}

// length is mostly small, and now and then more than a connection buffers.
func (f *pausedFile) length() int64 {
	if f.random.IntN(12) == 0 {
		return 300 << 10
	}
	return 1 + f.random.Int64N(6000)
}
