package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/distrifs/distrifs/proto"
)

// The chunkservers stand in racks two by two, in the order of shape.chunkservers. All but the
// first have fastLabel. Two tiers have three hosts each, and one chunkserver in common.
const (
	perRack   = replicas - 1
	rackCount = (chunkServers + perRack - 1) / perRack
	fastLabel = "ssd"
	fastTier  = "nvme"
	coldTier  = "hdd"
)

func (s shape) site(name string) (site proto.Site) {
	i := slices.Index(s.chunkservers[:], name)
	if i >= 0 && s.racks {
		site.Rack = fmt.Sprint("rack", i/perRack)
	}
	if i > 0 && s.racks {
		site.Labels = []string{fastLabel}
	}
	if slices.Contains([]int{0, 2, 3}, i) && s.racks {
		site.Labels = append(site.Labels, coldTier)
	}
	if slices.Contains([]int{1, 2, 4}, i) && s.racks {
		site.Labels = append(site.Labels, fastTier)
	}
	return site
}

func (s shape) hosts() int {
	hosts := map[string]bool{}
	for _, name := range s.chunkservers {
		host, _, _ := strings.Cut(name, ":")
		hosts[host] = true
	}
	return len(hosts)
}

func (c *cluster) rack(number int) []*machine {
	return slices.Clone(c.chunks[number*perRack : min((number+1)*perRack, chunkServers)])
}

// loseRack cuts the power of the round's victims, which newRound has made a whole rack.
func (r *round) loseRack(random *rand.Rand) error {
	lasts := faultTime(random)
	r.history.note("the rack of %v loses its power, for %v", machineNames(r.victims), lasts)
	for _, m := range r.victims {
		m.lose(random.Uint64())
	}
	time.Sleep(lasts)
	r.history.note("the rack has power")
	for _, m := range r.victims {
		m.power(random)
	}
	return nil
}
