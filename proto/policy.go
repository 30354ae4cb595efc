package proto

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/distrifs/distrifs/proto/pb"
)

// Limits of storage policies and of what chunkservers state about themselves.
const (
	MaxReplicas     = 8
	MinDataShards   = 2
	MaxDataShards   = 16
	MaxParityShards = 4
	MaxLabels       = 16  // of one chunkserver
	MaxSiteName     = 255 // bytes of a host, rack or label

	// DefaultEncodeAfter is the idle time of a policy that states none.
	DefaultEncodeAfter = time.Hour
	// MinCodedBytes is the length from which a chunk is erasure-coded. Smaller ones stay replicated.
	MinCodedBytes = 1 << 20
)

// Spread names the failure domain that the copies of a chunk must not share.
type Spread uint8

// The spreads. The numbers are stored in the master's log.
const (
	SpreadAuto Spread = iota // like SpreadHost, but replicas make do with the hosts that exist
	SpreadHost
	SpreadRack
)

var spreadNames = [...]string{"auto", "host", "rack"}

func (s Spread) String() string {
	if int(s) >= len(spreadNames) {
		return fmt.Sprintf("spread(%d)", s)
	}
	return spreadNames[s]
}

// ParseSpread is the inverse of Spread.String.
func ParseSpread(text string) (Spread, error) {
	i := slices.Index(spreadNames[:], text)
	if i < 0 {
		return 0, invalidf("the spread must be host, rack or auto, not %.40q", text)
	}
	return Spread(i), nil
}

// Policy says how the chunks of a file are stored. Equal policies compare equal with ==.
type Policy struct {
	Replicas    uint8 // with erasure coding: until a chunk is encoded
	MinReplicas uint8 // no write is acknowledged by fewer
	Spread      Spread
	Data        uint8         // shards; 0: no erasure coding
	Parity      uint8         // shards
	After       time.Duration // that a chunk must be idle before it is encoded or moved to ColdLabel
	Label       string        // that every chunkserver must have; empty: any will do
	// ColdLabel, if set, is the label of the chunkservers for idle chunks, and Label that of the
	// chunkservers for new ones. Each of the two tiers takes the replicas that the other cannot.
	ColdLabel string
}

// Coded reports whether idle chunks are erasure-coded.
func (p Policy) Coded() bool { return p.Data != 0 }

// Tiered reports whether idle chunks move to other chunkservers.
func (p Policy) Tiered() bool { return p.ColdLabel != "" }

// Replicated returns the policy without erasure coding.
func (p Policy) Replicated() Policy {
	if p.Data, p.Parity = 0, 0; !p.Tiered() {
		p.After = 0
	}
	return p
}

// FastTier returns the policy without tiers that describes new data.
func (p Policy) FastTier() Policy {
	p.ColdLabel = ""
	return p.Replicated()
}

// ColdTier returns the policy without tiers that describes idle data.
func (p Policy) ColdTier() Policy {
	if p.Label, p.ColdLabel = cmp.Or(p.ColdLabel, p.Label), ""; !p.Coded() {
		p.After = 0
	}
	return p
}

// Tiers returns FastTier and ColdTier, or only the policy itself if it has no tiers.
func (p Policy) Tiers() []Policy {
	if !p.Tiered() {
		return []Policy{p}
	}
	return []Policy{p.FastTier(), p.ColdTier()}
}

// Allows reports whether a chunkserver may hold replicas under the policy.
func (p Policy) Allows(s Site) bool { return s.Offers(p.Label) || p.Tiered() && s.Offers(p.ColdLabel) }

// Survives is the number of failures that a chunk survives once it meets the policy.
func (p Policy) Survives() int {
	if p.Coded() {
		return int(p.Parity)
	}
	return int(p.Replicas) - 1
}

// WithDefaults fills in the replica counts that are 0. A coded policy gets enough replicas to
// survive as many failures as its shards.
func (p Policy) WithDefaults() Policy {
	if p.Coded() {
		p.Replicas = cmp.Or(p.Replicas, max(p.Parity+1, p.MinReplicas))
	}
	p.Replicas = cmp.Or(p.Replicas, max(3, p.MinReplicas))
	p.MinReplicas = cmp.Or(p.MinReplicas, min(2, p.Replicas))
	return p
}

func invalidf(format string, args ...any) error {
	return E(Invalid, "", "", fmt.Sprintf(format, args...))
}

// Validate returns an error of kind Invalid that names the first value out of range.
func (p Policy) Validate() error {
	coded := p.Data != 0 || p.Parity != 0
	switch {
	case coded && (p.Data < MinDataShards || p.Data > MaxDataShards || p.Parity < 1 || p.Parity > MaxParityShards):
		return invalidf("erasure coding takes %d to %d data shards and 1 to %d parity shards", MinDataShards, MaxDataShards, MaxParityShards)
	case p.Replicas < 1 || p.Replicas > MaxReplicas:
		return invalidf("the number of replicas must be 1 to %d", MaxReplicas)
	case p.MinReplicas < 1 || p.MinReplicas > p.Replicas:
		return invalidf("min-replicas must be 1 to the number of replicas, which is %d", p.Replicas)
	case coded && p.Replicas <= p.Parity:
		return invalidf("%d+%d needs at least %d replicas, so that new data survives %d failures too", p.Data, p.Parity, p.Parity+1, p.Parity)
	case p.After < 0:
		return invalidf("the idle time must not be negative")
	case p.After != 0 && !coded && !p.Tiered():
		return invalidf("an idle time applies only to erasure coding or a cold label")
	case p.Spread > SpreadRack:
		return invalidf("the spread must be host, rack or auto")
	case p.Tiered() && (p.Label == "" || p.Label == p.ColdLabel):
		return invalidf("a cold label needs a different label for new data")
	case p.Tiered():
		return cmp.Or(checkSiteName("label", p.Label), checkSiteName("cold label", p.ColdLabel))
	case p.Label != "":
		return checkSiteName("label", p.Label)
	}
	return nil
}

// String describes the policy in the terms of the command line.
func (p Policy) String() string {
	text := fmt.Sprintf("replicas %d, min-replicas %d", p.Replicas, p.MinReplicas)
	if p.Coded() {
		text = fmt.Sprintf("erasure %d+%d after %s, %s", p.Data, p.Parity, FormatDuration(p.After), text)
	}
	if p.Label != "" {
		text += fmt.Sprintf(", label %q", p.Label)
	}
	if p.Tiered() {
		text += fmt.Sprintf(", cold-label %q", p.ColdLabel)
	}
	if p.Tiered() && !p.Coded() {
		text += " after " + FormatDuration(p.After)
	}
	if p.Spread != SpreadAuto {
		text += ", spread " + p.Spread.String()
	}
	return text
}

// FormatDuration is exact, in the largest unit that leaves no fraction: 7d, 90m or 1.5s.
func FormatDuration(d time.Duration) string {
	for i, unit := range []time.Duration{24 * time.Hour, time.Hour, time.Minute} {
		if d > 0 && d%unit == 0 {
			return fmt.Sprintf("%d%c", d/unit, "dhm"[i])
		}
	}
	return d.String()
}

// Wire encodes the policy.
func (p Policy) Wire() *pb.Policy {
	return &pb.Policy{
		Replicas: uint32(p.Replicas), MinReplicas: uint32(p.MinReplicas), Spread: uint32(p.Spread),
		Data: uint32(p.Data), Parity: uint32(p.Parity), AfterNs: int64(p.After), Label: p.Label, ColdLabel: p.ColdLabel,
	}
}

// PolicyOf decodes a policy without validating it. A number that does not fit stays out of range.
func PolicyOf(w *pb.Policy) Policy {
	narrow := func(n uint32) uint8 { return uint8(min(n, math.MaxUint8-1)) }
	return Policy{
		Replicas: narrow(w.GetReplicas()), MinReplicas: narrow(w.GetMinReplicas()), Spread: Spread(narrow(w.GetSpread())),
		Data: narrow(w.GetData()), Parity: narrow(w.GetParity()), After: time.Duration(w.GetAfterNs()), Label: w.GetLabel(),
		ColdLabel: w.GetColdLabel(),
	}
}

// Site is where a chunkserver stands and what it offers. All fields are optional.
type Site struct {
	Host   string // empty: the host of its address
	Rack   string // the chunkservers that name none share one rack
	Labels []string
}

// Validate returns an error of kind Invalid that names the first bad value.
func (s Site) Validate() error {
	if len(s.Labels) > MaxLabels {
		return invalidf("a chunkserver can have at most %d labels", MaxLabels)
	}
	var err error
	if s.Host != "" {
		err = checkSiteName("host", s.Host)
	}
	if s.Rack != "" {
		err = cmp.Or(err, checkSiteName("rack", s.Rack))
	}
	for _, label := range s.Labels {
		err = cmp.Or(err, checkSiteName("label", label))
	}
	return err
}

// Equal reports whether two sites are the same, with their labels in the same order.
func (s Site) Equal(other Site) bool {
	return s.Host == other.Host && s.Rack == other.Rack && slices.Equal(s.Labels, other.Labels)
}

// Offers reports whether a policy with this label, which may be empty, can use the chunkserver.
func (s Site) Offers(label string) bool { return label == "" || slices.Contains(s.Labels, label) }

func checkSiteName(what, name string) error {
	isAlnum := func(c byte) bool { return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' }
	ok := name != "" && len(name) <= MaxSiteName && isAlnum(name[0])
	for i := 0; ok && i < len(name); i++ {
		ok = isAlnum(name[i]) || slices.Contains([]byte("._-:/="), name[i])
	}
	if !ok {
		return invalidf("the %s %.40q is invalid: use up to %d letters, digits and ._-:/=, beginning with a letter or digit", what, name, MaxSiteName)
	}
	return nil
}
