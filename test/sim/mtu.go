package sim

import (
	"math"
	"math/rand/v2"
	"slices"
	"time"
)

// smallPacket is the largest write that gets through a link with a wrong MTU.
const smallPacket = 1000

// dropLarge makes links lose large packets until mend is called. As in TCP, the first large write
// then holds up everything after it on its connection.
func (n *network) dropLarge(links ...link) (mend func()) { return n.hit(n.narrow, links) }

// largest returns the size of the largest write that a link delivers.
func (n *network) largest(l link) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.narrow[l] > 0 {
		return smallPacket
	}
	return math.MaxInt
}

// dataPeers returns the chunkservers and clients other than one.
func (c *cluster) dataPeers(but string) []string {
	peers := machineNames(c.chunks)
	for _, m := range c.mounts {
		peers = append(peers, m.process.host)
	}
	return slices.DeleteFunc(peers, func(name string) bool { return name == but })
}

// wrongMTU makes a chunkserver lose large packets, in one direction or both.
func (r *round) wrongMTU(random *rand.Rand) error {
	victim := oneOf(random, r.victims...).name
	self, peers := []string{victim}, r.dataPeers(victim)
	if coin(random) {
		peers = append(peers, namesOf(r.group.all)...)
	}
	links := oneOf(random, oneWay(peers, self), oneWay(self, peers), bothWays(self, peers))
	lasts := upTo(random, 30*time.Second)
	r.history.note("the links %v lose large packets, for %v", links, lasts)
	defer r.history.note("large packets pass %s again", victim)
	defer r.network.dropLarge(links...)()
	time.Sleep(lasts)
	return nil
}
