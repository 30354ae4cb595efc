package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

const cacheDir = "/cache"

// cacheOn gives a client a disk cache.
func cacheOn(on *disk.Mem, p *process, opts client.Options) client.Options {
	p.limits = &limits{}
	opts.CacheDir, opts.CacheFS = cacheDir, &processFS{p, on}
	return opts
}

// dialWith is dial for a client with other options, on a host that may have been used before.
func (c *cluster) dialWith(host string, change func(*process, client.Options) client.Options) (m *mount, err error) {
	err = c.admitted(func() (*mount, error) {
		p := &process{host: host, network: c.network}
		connection, err := client.Dial(context.Background(), c.group.addresses(nil), change(p, c.clientOptions(p, healTime)))
		if err != nil {
			p.kill()
			return nil, err
		}
		m = &mount{process: p, client: connection}
		return m, nil
	})
	return m, err
}

func withoutLeases(_ *process, opts client.Options) client.Options {
	opts.NoLeases = true
	return opts
}

// cachingHost is a client whose disk cache outlasts its mounts.
type cachingHost struct {
	*mount
	cluster *cluster
	name    string
	disk    *disk.Mem
}

func (c *cluster) newCachingHost() (*cachingHost, error) {
	h := &cachingHost{cluster: c, name: c.uniqueName("cacher"), disk: disk.NewMem()}
	return h, h.start()
}

func (h *cachingHost) start() error {
	m, err := h.cluster.dialWith(h.name, func(p *process, opts client.Options) client.Options { return cacheOn(h.disk, p, opts) })
	if err == nil {
		h.mount = m
	}
	return err
}

func (h *cachingHost) stop() error {
	h.cluster.history.add("bytes from disk caches", int(h.client.Stats().DiskCache.Hits))
	return h.close()
}

// damage overwrites a random byte of each file in the cache.
func (h *cachingHost) damage(random *rand.Rand, dir string) error {
	entries, err := h.disk.ReadDir(dir)
	for _, e := range entries {
		name := filepath.Join(dir, e.Name())
		if e.IsDir() {
			err = errors.Join(err, h.damage(random, name))
		} else if f, openErr := h.disk.OpenFile(name, os.O_RDWR, 0); openErr == nil { // unless it was just replaced
			size, _ := f.Size()
			_, writeErr := f.WriteAt([]byte{1}, random.Int64N(size+1))
			err = errors.Join(err, writeErr, f.Close())
		}
	}
	return err
}

// overwriteCachedFile has other clients overwrite a file that one keeps in its disk cache. They may die
// with their write synced but not committed, and the reader may be unmounted meanwhile.
func (r *round) overwriteCachedFile(random *rand.Rand) error {
	reader, err := r.newCachingHost()
	if err != nil {
		return err
	}
	defer func() { _ = reader.stop() }()
	f, err := r.createFile(reader.mount, 0)
	if err != nil {
		return err
	}
	const size = 10_000
	ino, want := f.Inode(), content{{size, 1}}
	if err := errors.Join(writeSynced(f, want[0], 0), f.Close()); err != nil {
		return err
	}
	for step := range uint8(3) {
		for range 2 { // a miss and a hit
			time.Sleep(100 * time.Millisecond)
			if err := reader.expect(ino, want); err != nil {
				return fmt.Errorf("inode %v, after %d overwrites: %w", ino, step, err)
			}
		}
		if step == 2 {
			break
		}
		away, leased, dies := coin(random), random.IntN(4) > 0, coin(random)
		r.history.note("inode %v of %s is overwritten; unmounted: %v, leased: %v, writer dies: %v", ino, reader.name, away, leased, dies)
		if away {
			if err := reader.stop(); err != nil {
				return err
			}
		}
		want = content{{size, 2 + step}}
		if err := r.overwriteOnce(ino, want[0], leased, dies); err != nil {
			return fmt.Errorf("overwrite inode %v: %w", ino, err)
		}
		if away {
			err = reader.start()
		}
		if err == nil && random.IntN(4) == 0 {
			if err = reader.expect(ino, want); err == nil {
				time.Sleep(100 * time.Millisecond)
				err = reader.damage(random, cacheDir)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *cluster) overwriteOnce(ino proto.InodeID, with run, leased, dies bool) (err error) {
	var writer *mount
	if leased {
		writer, err = c.visitor("overwriter")
	} else {
		writer, err = c.dialWith(c.uniqueName("overwriter"), withoutLeases)
	}
	if err != nil {
		return err
	}
	f, err := writer.client.OpenInode(context.Background(), root, ino, unix.O_WRONLY)
	if err == nil {
		err = errors.Join(writeRun(f, with, 0), f.SyncData(context.Background()))
	}
	if dies {
		writer.lose(c)
		return err
	}
	return errors.Join(err, writer.close())
}
