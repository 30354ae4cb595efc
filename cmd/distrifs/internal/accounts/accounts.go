package accounts

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os/exec"
	"os/user"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	getentLimit = 10 * time.Second
	getentBatch = 1024    // keys on one command line
	maxCached   = 1 << 17 // names
)

// ErrUnknown is the error for a name that no account has.
var ErrUnknown = errors.New("no such account")

// Database is that of the users, or that of the groups.
type Database struct {
	name string // for getent

	mu     sync.Mutex
	names  map[uint32]string
	broken bool // getent has failed, so a listing does not wait for it again
}

// The databases of this machine.
var (
	Users  = &Database{name: "passwd"}
	Groups = &Database{name: "group"}
)

// ID returns the ID that a name or a number stands for.
func (d *Database) ID(text string) (uint32, error) {
	if strings.Trim(text, "0123456789") == "" {
		return parseID(text)
	}
	if strings.IndexAny(text, "-+ \t") == 0 { // getent would take it for an option or a number
		return 0, ErrUnknown
	}
	found, err := d.getent([]string{text})
	if err != nil {
		return 0, err
	}
	for id := range found { // the service may spell the name differently
		return id, nil
	}
	return 0, ErrUnknown
}

func parseID(text string) (uint32, error) {
	id, err := strconv.ParseUint(text, 10, 32)
	if err != nil || id == math.MaxUint32 {
		return 0, ErrUnknown
	}
	return uint32(id), nil
}

// Name returns the name that an ID has, or else the number.
func (d *Database) Name(id uint32) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.load([]uint32{id})
	return d.names[id]
}

// Prefetch saves Name from starting a process for each of many IDs.
func (d *Database) Prefetch(ids []uint32) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for batch := range slices.Chunk(ids, getentBatch) {
		d.load(batch)
	}
}

func (d *Database) load(ids []uint32) {
	if d.names == nil || len(d.names) >= maxCached {
		d.names = map[uint32]string{}
	}
	var keys []string
	for _, id := range ids {
		if d.names[id] == "" {
			d.names[id] = strconv.FormatUint(uint64(id), 10)
			keys = append(keys, d.names[id])
		}
	}
	if len(keys) == 0 || d.broken {
		return
	}
	found, err := d.getent(keys)
	d.broken = err != nil
	for id, name := range found {
		d.names[id] = name
	}
}

// getent returns the accounts that some names or numbers lead to.
func (d *Database) getent(keys []string) (map[uint32]string, error) {
	program, err := exec.LookPath("getent")
	if err != nil { // cron and env -i leave little in PATH
		if program, err = exec.LookPath("/usr/bin/getent"); err != nil {
			return d.withoutGetent(keys), nil
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), getentLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, append([]string{d.name}, keys...)...)
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	const someKeyIsUnknown = 2
	switch {
	case ctx.Err() != nil:
		return nil, fmt.Errorf("the name service did not answer within %v", getentLimit)
	case err != nil && cmd.ProcessState.ExitCode() != someKeyIsUnknown:
		return nil, fmt.Errorf("ask the name service: getent %s: %w", d.name, err)
	}
	found := map[uint32]string{}
	for line := range strings.Lines(string(out)) { // NAME:PASSWORD:ID:...
		if fields := strings.SplitN(line, ":", 4); len(fields) == 4 && fields[0] != "" {
			if id, err := parseID(fields[2]); err == nil {
				found[id] = fields[0]
			}
		}
	}
	return found, nil
}

// withoutGetent serves macOS, and containers that have only /etc/passwd and /etc/group.
func (d *Database) withoutGetent(keys []string) map[uint32]string {
	found := map[uint32]string{}
	for _, key := range keys {
		findUser, findGroup := user.Lookup, user.LookupGroup
		if _, err := parseID(key); err == nil {
			findUser, findGroup = user.LookupId, user.LookupGroupId
		}
		var number, name string
		if d.name == Users.name {
			if u, err := findUser(key); err == nil {
				number, name = u.Uid, u.Username
			}
		} else if g, err := findGroup(key); err == nil {
			number, name = g.Gid, g.Name
		}
		if id, err := parseID(number); err == nil {
			found[id] = name
		}
	}
	return found
}
