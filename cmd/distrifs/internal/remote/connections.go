package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path"
	"strings"
	"sync"
	"syscall"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/login"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/internal/pathcache"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto"
)

// Connections holds a command's clients, one per master. One goroutine opens and closes them.
type Connections struct {
	clients map[string]*client.Client
	failed  map[string]error      // masters that could not be reached; not tried again
	verb    string                // the command's name in the master's list of sessions
	tune    func(*client.Options) // see WithOwnClient; may be nil
}

func newConnections(verb string) *Connections {
	return &Connections{clients: map[string]*client.Client{}, failed: map[string]error{}, verb: verb}
}

// WithConnections runs a command and ends its sessions, also when the pipe that it prints to is
// closed.
func WithConnections(verb string, run func(*Connections) error) error {
	pipe := make(chan os.Signal, 1)
	signal.Notify(pipe, syscall.SIGPIPE) // writes fail with EPIPE instead
	conns := newConnections(verb)
	err := errors.Join(run(conns), conns.close())
	signal.Stop(pipe)
	if output.IsClosed(err) {
		// Die silently of SIGPIPE, as shells expect. Go does that only on a write like this one.
		_, _ = os.Stdout.WriteString("\n")
	}
	return err
}

// Open returns a client of a location's cluster, and the location with its path in that cluster.
func (c *Connections) Open(ctx context.Context, l Location) (*client.Client, Location, error) {
	if l.anchor != nil && l.anchor.err != nil {
		return nil, l, l.anchor.err
	}
	ctx = WithCredentials(ctx, l)
	if c.clients[l.Master] == nil && c.failed[l.Master] == nil {
		if open, err := c.dial(ctx, l.Master); err != nil {
			c.failed[l.Master] = login.From(ctx).ExplainViewer(l.Master, err)
		} else {
			c.clients[l.Master] = open
		}
	}
	open, err := c.clients[l.Master], c.failed[l.Master]
	if err == nil && l.anchor != nil {
		if l.Path, err = l.anchor.resolve(ctx, open); err != nil {
			err = fmt.Errorf("%s: cannot find its directory in the cluster at %s: %w", l, l.Master, err)
		}
	}
	return open, l, err
}

// WithCredentials returns the context in which to connect to a location's cluster. A path in a mount
// selects the mount's credentials, unless the user has some for its cluster.
func WithCredentials(ctx context.Context, l Location) context.Context {
	if l.anchor == nil {
		return ctx
	}
	ctx = login.WithMount(ctx, l.Master, "") // forget those of the working directory
	if source, err := login.From(ctx).Open(l.Master); err == nil {
		if own := source.Credentials(); own != nil && own.Peer.Cluster.String() == l.anchor.dir.Cluster() {
			return ctx
		}
	}
	return login.WithMount(ctx, l.Master, l.anchor.credentials)
}

func (c *Connections) dial(ctx context.Context, master string) (*client.Client, error) {
	master, err := control.Reach(ctx, master)
	if err != nil {
		return nil, err
	}
	host, err := os.Hostname()
	if err != nil {
		return nil, err
	}
	credentials, err := login.From(ctx).Option(master)
	if err != nil {
		return nil, err
	}
	opts := client.Options{
		Credentials: credentials,
		Name:        fmt.Sprintf("%s: distrifs %s, pid %d", host, printable.Words(strings.Fields(c.verb)...), os.Getpid()), Cred: OwnCred(),
		// Commands get killed and suspended. Other clients would then wait for their leases to
		// expire.
		NoLeases: true,
	}
	if c.tune == nil {
		return client.Dial(pathcache.Mark(ctx), master, opts)
	}
	c.tune(&opts)
	return client.Dial(ctx, master, opts)
}

// WithOwnClient calls fn with a client that it shares with no other path, for a job that runs long.
// fn must sync what it writes.
func WithOwnClient(ctx context.Context, verb string, l Location, tune func(*client.Options), fn func(*client.Client, Location) error) error {
	conns := newConnections(verb)
	conns.tune = tune
	defer conns.close()
	open, l, err := conns.Open(ctx, l)
	if err != nil {
		return err
	}
	return fn(open, l)
}

// close ends the sessions. An error means that written data was not stored.
func (c *Connections) close() error {
	var errs []error
	for _, open := range c.clients {
		errs = append(errs, open.Close())
	}
	return errors.Join(errs...)
}

// OwnCred returns the user's IDs, groups and umask.
func OwnCred() client.Cred {
	umask := syscall.Umask(0)
	syscall.Umask(umask)
	cred := client.Cred{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid()), Umask: uint32(umask)}
	if groups, err := os.Getgroups(); err == nil {
		for _, g := range groups {
			cred.Groups = append(cred.Groups, uint32(g))
		}
	}
	return cred
}

// Each calls fn for each remote path in turn, with a client of the path's master. As in rm(1), a
// failure does not stop the other paths, and the error includes every failure.
func Each(ctx context.Context, verb string, args []string, master string, use Use, fn func(*client.Client, Location) error) error {
	locations, err := ParseAll(args, master, use)
	if err != nil {
		return err
	}
	return WithConnections(verb, func(conns *Connections) error { return conns.Each(ctx, locations, fn) })
}

// WithClient runs a command that needs a session but no path.
func WithClient(ctx context.Context, verb, master string, fn func(*client.Client) error) error {
	return Each(ctx, verb, []string{":/"}, master, Inspect, func(c *client.Client, _ Location) error { return fn(c) })
}

// Each is like the function Each, for parsed locations on these connections.
func (c *Connections) Each(ctx context.Context, locations []Location, fn func(*client.Client, Location) error) error {
	var errs []error
	for _, l := range locations {
		if ctx.Err() != nil {
			return errors.Join(append(errs, context.Cause(ctx))...)
		}
		if c.failed[l.Master] != nil {
			continue // already reported
		}
		open, l, err := c.Open(ctx, l)
		if err == nil {
			err = fn(open, l)
		}
		errs = append(errs, err)
		if output.IsClosed(err) {
			break
		}
	}
	return errors.Join(errs...)
}

// maxTogether is how many changes a command sends at once. They share the syncs of the master's log.
const maxTogether = 64

// EachTogether is Each for changes of single directory entries. It calls fn side by side for
// consecutive locations that are different entries of one directory, as a shell's pattern yields
// them, because their order cannot matter. The errors keep the order of the locations.
func (c *Connections) EachTogether(ctx context.Context, locations []Location, fn func(*client.Client, Location) error) error {
	var (
		errs    []*error
		running sync.WaitGroup
		dir     [2]string // the master and the directory of the names
		names   = map[string]bool{}
	)
	err := c.Each(ctx, locations, func(open *client.Client, l Location) error {
		parent, name := path.Split(l.Path)
		alone := name == "" || name == "." || name == ".."
		if alone || dir != [2]string{l.Master, parent} || names[name] || len(names) == maxTogether {
			running.Wait()
			clear(names)
		}
		dir, names[name] = [2]string{l.Master, parent}, true
		result := new(error)
		errs = append(errs, result)
		if running.Go(func() { *result = fn(open, l) }); alone {
			running.Wait()
		}
		return nil
	})
	running.Wait()
	var all []error
	for _, result := range errs {
		if ctx.Err() != nil && proto.KindOf(*result) == proto.Interrupted { // one line is enough
			*result, err = nil, cmp.Or(err, context.Cause(ctx))
		}
		all = append(all, *result)
	}
	return errors.Join(append(all, err)...)
}

// EachTogether is the function Each with [Connections.EachTogether].
func EachTogether(ctx context.Context, verb string, args []string, master string, use Use, fn func(*client.Client, Location) error) error {
	locations, err := ParseAll(args, master, use)
	if err != nil {
		return err
	}
	return WithConnections(verb, func(conns *Connections) error { return conns.EachTogether(ctx, locations, fn) })
}
