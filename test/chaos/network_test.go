package chaos

import (
	"github.com/distrifs/distrifs/test/cluster"
)

func hostsOf(processes []*cluster.Process) (all []*cluster.Host) {
	for _, p := range processes {
		all = append(all, p.Host)
	}
	return all
}

// alone returns the fault's chunkserver, or another if that shares a master's host. A leader that
// its followers reach and its clients do not is an outage, which programs need not get over.
func (s *stage) alone(f fault) *cluster.Process {
	if *masters == 1 {
		return s.c.Chunkservers[f.server]
	}
	return s.c.Chunkservers[*masters+f.server%(servers-*masters)]
}

func (s *stage) mountHosts() []*cluster.Host {
	return []*cluster.Host{s.c.Mounts[0].Host, s.c.Mounts[1].Host}
}

func partFromMaster(s *stage, f fault) {
	leader := s.c.Leader()
	s.part(f, s.alone(f).Host, leader.Name, leader.Host)
}

func partFromClients(s *stage, f fault) {
	s.part(f, s.alone(f).Host, "the clients", s.mountHosts()...)
}

func partFromPeer(s *stage, f fault) {
	peer := s.c.Chunkservers[f.peer].Host
	s.part(f, s.c.Chunkservers[f.server].Host, peer.Name, peer)
}

// partFromAll also takes the master that shares the chunkserver's host.
func partFromAll(s *stage, f fault) {
	s.part(f, s.c.Chunkservers[f.server].Host, "everybody", nil)
}

func partClientFromMaster(s *stage, f fault) {
	leader := s.c.Leader()
	s.part(f, s.mountHosts()[f.server%2], leader.Name, leader.Host)
}

// part drops what goes from one host to others, or comes from them, or both.
func (s *stage) part(f fault, one *cluster.Host, whom string, others ...*cluster.Host) {
	s.say("%s %s, for %v", one.Name, map[way]string{
		bothWays: "and " + whom + " are parted", outwards: "is not heard by " + whom, inwards: "does not hear " + whom,
	}[f.way], f.hold)
	each := func(rule func(from, to *cluster.Host)) {
		for _, other := range others {
			if f.way != inwards {
				rule(one, other)
			}
			if f.way != outwards {
				rule(other, one)
			}
		}
	}
	each(func(from, to *cluster.Host) { s.network.Cut(s.t, from, to) })
	s.hold(f.hold)
	s.say("the network is mended")
	each(func(from, to *cluster.Host) { s.network.Mend(s.t, from, to) })
}

func dropLargePackets(s *stage, f fault) {
	p := s.alone(f)
	s.say("%s loses large packets %s, for %v", p.Name, map[way]string{bothWays: "both ways", outwards: "on the way out", inwards: "on the way in"}[f.way], f.hold)
	mend := s.network.DropLarge(s.t, p.Host, f.way != outwards, f.way != inwards)
	s.hold(f.hold)
	s.say("the network is mended")
	mend()
}

// silenceNameServers also restarts a mount and a chunkserver, which then know no name.
func silenceNameServers(s *stage, f fault) {
	s.say("no name server answers")
	mend := s.network.SilenceNameServers()
	restartMount(s, f)
	killChunkserver(s, f)
	s.hold(f.hold)
	s.say("the name servers answer again")
	mend()
}
