package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"regexp"
	"strings"
	"syscall"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/internal/cli"
)

// location is a path of a command line: of this machine, or of a cluster.
type location struct {
	text   string // as the user wrote it
	master string // host:port, or a list of them; empty: local
	path   string // remote paths are absolute; never cleaned, since "link/.." is not "."
	folder bool   // written with a slash at the end: it has to be a directory
}

func (l location) remote() bool { return l.master != "" }

func (l location) String() string { return l.text }

// joinPath is path.Join without its cleaning, which changes the meaning of a path with symlinks.
func joinPath(dir, name string) string { return strings.TrimRight(dir, "/") + "/" + name }

// parentPath is path.Dir without its cleaning.
func parentPath(name string) string {
	dir, _ := path.Split(strings.TrimRight(name, "/"))
	return dir + "."
}

// displayPath cleans a path for output if that keeps its meaning.
func displayPath(name string) string {
	if strings.Contains(name+"/", "/../") {
		return name
	}
	return path.Clean(name)
}

// relativeRemote matches HOST:PORT:name and :name. A port has three digits or more here, so that a
// name with a time of day in it stays local.
var relativeRemote = regexp.MustCompile(`(?s)^((?:[^/]*,)?(?:[\w.-]+|\[[^/]+\]):[1-9]\d{2,4})?:(.*)$`)

// parseLocation tells HOST:PORT:/path, HOST:/path and :/path from local paths. Several hosts are
// separated by commas. HOST:PORT:path and :path start at the root too, unless a local file has that
// name. Any local path can be written with ./ in front.
func parseLocation(text, defaultMaster string) location {
	local := location{text: text, path: text, folder: strings.HasSuffix(text, "/")}
	host, rest, ok := strings.Cut(text, ":/")
	if !ok || strings.Contains(host, "/") {
		match := relativeRemote.FindStringSubmatch(text)
		if match == nil || text == ":" {
			return local
		}
		first, _, _ := strings.Cut(text, "/")
		if _, err := os.Lstat(first); err == nil {
			return local
		}
		host, rest = match[1], match[2]
	}
	l := location{text: text, path: "/" + strings.TrimLeft(rest, "/"), folder: local.folder}
	if l.master = defaultMaster; host != "" {
		l.master = withDefaultPorts(host)
	}
	return l
}

// withDefaultPorts completes a list of hosts. An invalid list is left for client.Dial to report.
func withDefaultPorts(list string) string {
	if masters, err := cli.ParseMasters(list); err == nil {
		return masters
	}
	return list
}

// parseRemote is for commands that work on clusters alone.
func parseRemote(text, defaultMaster string) (location, error) {
	l := parseLocation(text, defaultMaster)
	if !l.remote() {
		suggestion := ":" + path.Clean("/"+text[strings.LastIndex(text, ":")+1:])
		return l, cli.Usagef("%s is not a remote path: use HOST:PORT:/path, or %s for the master at %s", text, suggestion, defaultMaster)
	}
	return l, nil
}

func parseRemotes(texts []string, defaultMaster string) ([]location, error) {
	list := make([]location, len(texts))
	for i, text := range texts {
		var err error
		if list[i], err = parseRemote(text, defaultMaster); err != nil {
			return nil, err
		}
	}
	return list, nil
}

// connections are the clients of one command, one a master. They are opened and
// closed by one goroutine.
type connections struct {
	clients map[string]*client.Client
	verb    string // who we are, for the master's list of sessions
}

func newConnections(verb string) *connections {
	return &connections{clients: map[string]*client.Client{}, verb: verb}
}

func (c *connections) to(ctx context.Context, master string) (*client.Client, error) {
	if open := c.clients[master]; open != nil {
		return open, nil
	}
	host, err := os.Hostname()
	if err != nil {
		return nil, err
	}
	credentials, err := loginOf(ctx).option(master)
	if err != nil {
		return nil, err
	}
	opened, err := client.Dial(ctx, master, client.Options{
		Credentials: credentials,
		Name:        fmt.Sprintf("%s: distrifs %s, pid %d", host, c.verb, os.Getpid()), Cred: ownCred(),
		// Commands get killed and suspended. Other clients would then wait for their leases to expire.
		NoLeases: true,
	})
	if err != nil {
		return nil, err
	}
	c.clients[master] = opened
	return opened, nil
}

// close ends the sessions; an error means that something written did not arrive.
func (c *connections) close() error {
	var errs []error
	for _, open := range c.clients {
		errs = append(errs, open.Close())
	}
	return errors.Join(errs...)
}

// ownCred is on whose behalf the commands act: the user's.
func ownCred() client.Cred {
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

// withRemotes runs a command over remote paths, one after another, with a client
// for each path's master. As with rm(1) and its like, a path that fails does not
// keep the others from being seen to; the error names all that failed.
func withRemotes(ctx context.Context, verb string, args []string, master string, fn func(*client.Client, location) error) error {
	locations, err := parseRemotes(args, master)
	if err != nil {
		return err
	}
	return withConnections(verb, func(conns *connections) error { return conns.each(ctx, locations, fn) })
}

func (c *connections) each(ctx context.Context, locations []location, fn func(*client.Client, location) error) error {
	var errs []error
	for _, l := range locations {
		if ctx.Err() != nil {
			return errors.Join(append(errs, context.Cause(ctx))...)
		}
		open, err := c.to(ctx, l.master)
		if err != nil {
			return errors.Join(append(errs, err)...)
		}
		err = fn(open, l)
		errs = append(errs, err)
		if errors.Is(err, errOutputClosed) {
			break
		}
	}
	return errors.Join(errs...)
}
