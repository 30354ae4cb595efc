package control

import (
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/proto/pb"
)

// FindNode finds a chunkserver by number, address or host. An address can be ambiguous, because a
// chunkserver that returns with empty data directories gets a new number. A retired one is meant only
// if no other matches.
func FindNode(nodes []*pb.NodeStatus, name string) (uint32, error) {
	number, err := strconv.ParseUint(strings.TrimPrefix(name, "#"), 10, 32)
	var byRetirement [3][]uint32 // in service, emptied but running, gone
	for _, n := range nodes {
		if err == nil && uint64(n.Node) == number || n.Address == name || err != nil && (hasAddress(n.Address, name) || name != "" && strings.EqualFold(n.Host, name)) {
			rank := 0
			if n.Decommissioned && !n.Alive {
				rank = 2
			} else if diagnosis.Emptied(n) {
				rank = 1
			}
			byRetirement[rank] = append(byRetirement[rank], n.Node)
		}
	}
	for _, found := range byRetirement {
		if len(found) == 1 {
			return found[0], nil
		} else if len(found) > 1 {
			return 0, fmt.Errorf("chunkservers %v share the address %q; select one by its ID", found, name)
		}
	}
	return 0, fmt.Errorf("no chunkserver has the ID or address %q; see 'distrifs status'", name)
}

// hasAddress reports whether name is an address, or its host alone. "localhost" is any loopback
// host.
func hasAddress(address, name string) bool {
	ownHost, ownPort, err := net.SplitHostPort(address)
	if err != nil {
		return false
	}
	host, port, err := net.SplitHostPort(name)
	if err != nil {
		host, port = strings.Trim(name, "[]"), ownPort
	}
	return port == ownPort && (strings.EqualFold(host, ownHost) || strings.EqualFold(host, "localhost") && net.ParseIP(ownHost).IsLoopback())
}
