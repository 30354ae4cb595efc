package main

import (
	"fmt"
	"slices"
	"strings"
)

// system describes how to run a filesystem.
type system struct {
	name     string
	ours     bool     // DistriFS, and not a peer
	baseline string   // directory of another build of DistriFS, which the tables show as the peer
	programs []string // that must be installed
	version  []string // command that prints it

	start func(l *lab) error // starts the servers
	// startData starts one chunkserver. Only the systems of bench-disks have it.
	startData func(l *lab, h *host) error
	// mount starts a client on a host. It need not wait for the mount to appear.
	mount func(l *lab, h *host, dir string) error
	// ready returns nil once new files in dir get three copies. It is retried, and may be nil.
	ready func(l *lab, h *host, dir string) error
	// lingers means that the client idles for seconds after an unmount, and need not be waited for.
	lingers bool

	external []string // set instead of the above for directories that are mounted already
	local    bool     // they are a local directory, which is no peer
}

// The two set-ups of DistriFS.
const (
	reference  = "distrifs"            // open, with one master; the Ratio columns are about it
	production = "distrifs-production" // three masters and TLS, as in docs/GETTING-STARTED.md
)

func allSystems() []*system {
	return []*system{distrifs(reference, 1, false), distrifs(production, 3, true), moosefs(), glusterfs(), cephfs()}
}

// retired systems are those that earlier versions measured.
var retired = map[string]string{
	"distrifs-tcp": "distrifs now always runs on separate hosts, over TCP",
	"seaweedfs":    "mount it yourself, and pass -dir seaweedfs=DIR",
	"cubefs":       "mount it yourself, and pass -dir cubefs=DIR",
}

func selectSystems(names, store string, external []*system) ([]*system, error) {
	all := allSystems()
	selected := all
	if names != "" {
		all, selected = append(all, distrifsWithQuota(), localDirectory(store)), nil
		for name := range strings.SplitSeq(names, ",") {
			i := slices.IndexFunc(all, func(s *system) bool { return s.name == name })
			if advice, ok := retired[name]; ok {
				return nil, fmt.Errorf("-systems: %s is no longer supported: %s", name, advice)
			} else if i < 0 {
				return nil, fmt.Errorf("-systems: unknown system %q: expected some of %s", name, strings.Join(namesOf(all), ", "))
			}
			selected = append(selected, all[i])
		}
	}
	selected = append(selected, external...)
	if names := slices.Sorted(slices.Values(namesOf(selected))); len(slices.Compact(names)) < len(selected) {
		return nil, fmt.Errorf("a system is named twice in %s", strings.Join(namesOf(selected), ", "))
	}
	return selected, nil
}

func namesOf(systems []*system) (names []string) {
	for _, s := range systems {
		names = append(names, s.name)
	}
	return names
}
