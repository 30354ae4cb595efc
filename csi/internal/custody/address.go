package custody

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"
)

// address is what the name of a peer's socket says.
type address struct {
	role    Role
	start   int64
	leaving bool
}

var socketName = regexp.MustCompile(`^([a-z]+)-([0-9]{1,18})\.(sock|leaving)$`)

func (a address) name() string { return fmt.Sprintf("%s-%d", a.role, a.start) }

func (a address) outranks(b address) bool {
	switch {
	case a.leaving != b.leaving:
		return b.leaving
	case a.role != b.role:
		return a.role == Plugin
	}
	return a.start > b.start
}

func (p *Peer) pathOf(a address) string {
	if a.leaving {
		return filepath.Join(p.dir, a.name()+".leaving")
	}
	return filepath.Join(p.dir, a.name()+".sock")
}

func (p *Peer) dial(a address) (*net.UnixConn, error) {
	return net.DialUnix("unixpacket", nil, &net.UnixAddr{Name: p.pathOf(a)})
}

// others returns the peers that live, and removes the sockets of the dead.
func (p *Peer) others() (list []address) {
	entries, err := os.ReadDir(p.dir)
	if err != nil {
		p.cfg.Log.Error("cannot list the peers", "error", err)
	}
	for _, entry := range entries {
		match := socketName.FindStringSubmatch(entry.Name())
		if match == nil {
			continue
		}
		start, _ := strconv.ParseInt(match[2], 10, 64) // 18 digits always fit
		other := address{Role(match[1]), start, match[3] == "leaving"}
		if other.name() == p.self.name() {
			continue
		}
		conn, err := p.dial(other)
		if errors.Is(err, syscall.ECONNREFUSED) {
			os.Remove(p.pathOf(other))
			continue
		}
		if err == nil {
			conn.Close()
		}
		list = append(list, other)
	}
	return list
}
