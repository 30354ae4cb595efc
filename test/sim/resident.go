package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/internal/succession"
)

const residentHost = "resident"

// resident is one more worker on the shared files. It is slow, and works until the last fault has
// ended, so that it overwrites pages while chunkservers are away. Its mount can be restarted.
type resident struct {
	*worker
	memory     []byte // of the store
	generation uint64
	succession *hooks.Succession
}

func (w *workload) newResident() (*resident, error) {
	r := &resident{worker: w.worker(mountCount, nil), memory: make([]byte, residentParts*residentPart)}
	if err := r.startClient(); err != nil {
		return nil, err
	}
	if err := r.succession.Connect(context.Background()); err != nil {
		r.mount.process.kill()
		return nil, err
	}
	if err := w.open(r.mount); err != nil {
		return nil, errors.Join(err, r.mount.close())
	}
	r.fillPages()
	return r, nil
}

const (
	residentPart  = 64 << 10
	residentParts = 5
)

// startClient builds the next client on a copy of the store, which the last one can no longer change.
func (r *resident) startClient() (err error) {
	r.memory = slices.Clone(r.memory)
	r.generation++
	part := func(n int) []byte { return r.memory[n*residentPart:][:residentPart] }
	c, p := r.cluster, &process{host: residentHost, network: r.cluster.network}
	r.succession, err = hooks.NewSuccession(c.group.addresses(nil), c.clientOptions(p, client.DefaultIOTimeout), &succession.Store{
		Generation: r.generation, Session: succession.NewCell[succession.Session](part(0)), Failed: succession.NewTable(part(1), 8),
		Unsynced: succession.NewTable(part(2), 40), Queued: succession.NewTable(part(3), 256), Locks: succession.NewTable(part(4), 48),
	})
	if err == nil {
		r.mount = &mount{process: p, client: r.succession.Client(), files: map[string]*client.File{}}
	}
	return err
}

func (r *resident) step(restarts bool) error {
	r.overwritePage()
	switch r.random.IntN(8) {
	case 0:
		r.fileCall(oneOf(r.random, dataFiles...))
	case 1, 2:
		r.nameCall()
	}
	if restarts && r.random.IntN(10) == 0 {
		defer r.cluster.holdTrueMaster()()
		return r.restart()
	}
	return nil
}

// restart hands the session and the open files to a new client, as distrifs-mount --restart does.
func (r *resident) restart() error {
	c, from := r.cluster, &succession.Handover{}
	ctx, cancel := context.WithTimeout(context.Background(), healTime)
	defer cancel()
	if err := errors.Join(r.succession.Leave(ctx), r.succession.HandOver(ctx, from)); err != nil {
		c.history.note("the restart of %s is refused: %v", residentHost, err)
		c.history.count("restarts of a worker's mount that were refused")
		r.succession.Stay()
		return nil
	}
	c.history.note("%s restarts", residentHost)
	old := r.mount
	old.process.kill()
	time.Sleep(time.Millisecond + upTo(r.random, 50*time.Millisecond)) // until it has nothing left to do
	err := r.startClient()
	if old.lose(c); err == nil {
		err = r.succession.Inherit(from)
	}
	if err != nil {
		return fmt.Errorf("restart %s: %w", residentHost, err)
	}
	for _, name := range dataFiles {
		r.mount.files[name] = r.succession.InheritFile(r.inodes[name], root, openFlags(name), nil, 0)
	}
	r.succession.Resume(func(context.Context) {})
	for _, name := range dataFiles {
		if err := r.succession.Load(ctx, r.mount.files[name]); err != nil {
			return fmt.Errorf("load %s after a restart: %w", name, err)
		}
	}
	c.history.count("restarts of a worker's mount")
	return nil
}

// clientHosts lists the hosts of the clients that stay for the whole run.
func (c *cluster) clientHosts() (hosts []string) {
	for _, m := range c.mounts {
		hosts = append(hosts, m.process.host)
	}
	if c.background != nil {
		hosts = append(hosts, residentHost)
	}
	return hosts
}
