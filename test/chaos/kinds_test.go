package chaos

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
)

// kind of fault. At most one chunkserver is faulty at a time, unless nothing is lost by
// it: what a killed process had acknowledged is in the page cache of its machine.
type kind struct {
	name              string
	shortest, longest time.Duration // of its hold
	needs             need
	do                func(*stage, fault) // from the first moment to the last, but for the healing
}

// need is what a kind of fault cannot do without.
type need int

const (
	nothing         need = iota
	hosts                // network namespaces
	firewall             // those, and nftables
	ownDisks             // file systems of their own
	group                // several masters
	groupOnHosts         // both
	identities           // a secure cluster
	policies             // storage policies, which every stage has
	tracer               // strace, to delay syncs
	groupWithTracer      // and several masters
)

// Holds stay below what the programs are promised to get over: a mount that does not hear of the
// master for the lease time (10 s) loses what it holds, and is not cut off for longer.
var kinds = []*kind{
	{"kill a chunkserver", 0, 15 * time.Second, nothing, killChunkserver},
	{"stop a chunkserver", 5 * time.Second, 30 * time.Second, nothing, stopChunkserver},
	{"kill the master", 0, 8 * time.Second, nothing, killMaster},
	{"stop the master", 5 * time.Second, 20 * time.Second, nothing, stopMaster},
	{"kill all chunkservers", 0, 5 * time.Second, nothing, killAllChunkservers},
	{"kill all servers", 0, 5 * time.Second, nothing, killAllServers},
	{"fill a disk", 3 * time.Second, 10 * time.Second, ownDisks, fillDisk},
	{"nearly fill all disks", 2 * time.Second, 8 * time.Second, ownDisks, crowdDisks},
	{"kill a disk", 2 * time.Second, 10 * time.Second, ownDisks, killDisk},
	{"hang a disk and kill the master", 0, 8 * time.Second, ownDisks, hangDisk},
	{"slow a chunkserver's disk", 3 * time.Second, 20 * time.Second, tracer, slowChunkserver},
	{"slow the master's disk", 3 * time.Second, 15 * time.Second, tracer, slowLeader},
	{"elect a leader on slow disks", 0, 8 * time.Second, groupWithTracer, slowElection},
	{"flip bits", 0, 0, nothing, damageFiles("flip bits in", flip, true)},
	{"cut files short", 0, 0, nothing, damageFiles("cut short", cutShort, true)},
	{"remove files", 0, 0, nothing, damageFiles("remove", remove, false)},
	{"part a chunkserver from the master", 4 * time.Second, 20 * time.Second, hosts, partFromMaster},
	{"part a chunkserver from the clients", 4 * time.Second, 20 * time.Second, hosts, partFromClients},
	{"part a chunkserver from another", 4 * time.Second, 20 * time.Second, hosts, partFromPeer},
	{"part a chunkserver from everybody", 4 * time.Second, 20 * time.Second, hosts, partFromAll},
	{"drop a chunkserver's large packets", 10 * time.Second, 30 * time.Second, firewall, dropLargePackets},
	{"part a client from the master", 2 * time.Second, 4 * time.Second, hosts, partClientFromMaster},
	{"silence the name servers", 2 * time.Second, 15 * time.Second, hosts, silenceNameServers},
	{"pause the leader again and again", 10 * time.Second, 30 * time.Second, group, flapLeader},
	{"stop a follower", 2 * time.Second, 15 * time.Second, group, stopFollower},
	{"kill a majority of the masters", 0, 5 * time.Second, group, killMajority},
	{"transfer the leadership", 0, 0, group, transferLeadership},
	{"wipe the leader", 0, 8 * time.Second, group, wipeLeader},
	{"replace a master", 0, 8 * time.Second, nothing, replaceMaster},
	{"part the leader from the other masters", 3 * time.Second, 15 * time.Second, groupOnHosts, partLeader},
	{"lose the leader's host", 4 * time.Second, 20 * time.Second, groupOnHosts, loseHost},
	{"lose a rack", 2 * time.Second, 15 * time.Second, policies, loseRack},
	{"convert a tree and kill the master", 0, 2 * time.Second, policies, convertTree},
	{"take a snapshot and kill the master", 0, 2 * time.Second, nothing, snapshotInFailover},
	{"restart a mount", 0, 0, nothing, restartMount},
	{"restart a mount and kill the master", 0, 2 * time.Second, nothing, restartInFailover},
	{"kill a mount's worker", 0, 2 * time.Second, nothing, killWorker},
	{"damage a disk cache", 0, 2 * time.Second, nothing, damageCache},
	{"rotate the CA", 0, 2 * time.Second, identities, rotateCA},
	{"revoke a client", 0, 2 * time.Second, identities, revokeClient},
}

func killChunkserver(s *stage, f fault) {
	p := s.c.Chunkservers[f.server]
	s.say("kill -9 %s, for %v", p.Name, f.hold)
	p.Kill()
	s.hold(f.hold)
	s.say("start %s", p.Name)
	s.launch(p)
}

func stopChunkserver(s *stage, f fault) { s.stop(s.c.Chunkservers[f.server], f.hold) }

func (s *stage) stop(p *cluster.Process, hold time.Duration) {
	s.say("SIGSTOP %s, for %v", p.Name, hold)
	p.Pause()
	s.hold(hold)
	s.say("SIGCONT %s", p.Name)
	p.Resume()
}

func killAllChunkservers(s *stage, f fault) { s.killAll(s.c.Chunkservers, f.hold) }

func killAllServers(s *stage, f fault) {
	s.killAll(slices.Concat(s.c.Masters, s.c.Chunkservers), f.hold)
}

func (s *stage) killAll(processes []*cluster.Process, hold time.Duration) {
	var names []string
	for _, p := range processes {
		names = append(names, p.Name)
	}
	s.say("kill -9 %s, for %v", strings.Join(names, ", "), hold)
	for _, p := range processes {
		p.Signal(syscall.SIGKILL)
	}
	for _, p := range processes {
		p.Wait(cluster.StopLimit)
	}
	s.hold(hold)
	s.say("start %s", strings.Join(names, ", "))
	s.launch(processes...)
}

// fillDisk takes all the room that there is on a chunkserver's disk.
func fillDisk(s *stage, f fault) {
	p := s.c.Chunkservers[f.server]
	s.say("fill the disk of %s, for %v", p.Name, f.hold)
	filler := filepath.Join(p.Dir, "filler")
	if err := fill(filler); err != nil {
		s.t.Fatal(err)
	}
	s.hold(f.hold)
	s.say("make room on the disk of %s", p.Name)
	if err := os.Remove(filler); err != nil {
		s.t.Fatal(err)
	}
}

// fill writes a file until there is no room for another byte of it.
func fill(path string) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer f.Close()
	for size := 1 << 20; size > 0; {
		switch _, err := f.Write(make([]byte, size)); {
		case err == nil:
		case strings.Contains(err.Error(), syscall.ENOSPC.Error()):
			size /= 2
		default:
			return fmt.Errorf("fill a disk: %w", err)
		}
	}
	return nil
}
