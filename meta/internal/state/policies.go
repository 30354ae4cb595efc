package state

import (
	"cmp"
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// Storage policies are interned in a table, and files and directories carry a number (owners.go).
// On a file, and on the root, 0 is the policy that the cluster was created with. On any other
// directory it means the cluster's default, which is the root's policy. So a file's policy changes
// only when the file itself is stamped again.
//
// A policy is encoded as u8 replicas, u8 min-replicas, u8 spread, u8 data shards, u8 parity shards,
// i64 idle time in ns, bytes label. All commands here need feature level 6. For the cold label see
// tiers.go.

// The operation codes of storage policies.
const (
	OpSetSite Op = 42 + iota
	OpSetPolicy
	OpRestamp
	OpReserveFor // a Reserve for a policy other than 0
)

// MaxPolicies is how many different policies can be in use at a time.
const MaxPolicies = 1 << 10

func (f codec) policy(v *proto.Policy) codec {
	return f.u8(&v.Replicas).u8(&v.MinReplicas).u8((*uint8)(&v.Spread)).u8(&v.Data).u8(&v.Parity).
		duration(&v.After).text(&v.Label)
}

// Policy returns the policy that the cluster was created with.
func (c *Config) Policy() proto.Policy {
	return proto.Policy{Replicas: uint8(c.Replicas), MinReplicas: uint8(c.MinReplicas)}
}

func (t *tables) policy(number uint32) proto.Policy {
	if number == 0 {
		return t.config.Policy()
	}
	return t.policies[number-1]
}

// policyNumber is the number that an inode carries.
func (t *tables) policyNumber(slot uint32) uint32 {
	if len(t.policies) == 0 { // spares scans of the chunk table a visit to each inode
		return 0
	}
	return t.owner(t.inodes.get(slot)).policy
}

// orDefault resolves the number of a directory to the one that its files get.
func (t *tables) orDefault(number uint32) uint32 {
	return cmp.Or(number, t.policyNumber(proto.RootInode.Slot()))
}

// numberFor is what an inode of a type carries below a directory with this number.
func (t *tables) numberFor(kind, number uint32) uint32 {
	switch kind {
	case typeDir:
		return number
	case typeFile:
		return t.orDefault(number)
	}
	return 0
}

// inheritedPolicy is the number of a new inode in a directory.
func (t *tables) inheritedPolicy(dir, mode uint32) uint32 {
	if dir == proto.RootInode.Slot() {
		return t.numberFor(mode&typeMask, 0)
	}
	return t.numberFor(mode&typeMask, t.policyNumber(dir))
}

// PolicyByNumber resolves an Attr.Policy.
func (s *State) PolicyByNumber(number uint32) (p proto.Policy, ok bool) {
	if uint64(number) > uint64(len(s.policies)) {
		return p, false
	}
	return s.policy(number), true
}

// PolicyOf returns the policy of a file, or the one that new files in a directory get. For any other
// inode, existing or not, it returns the cluster's default. own is false if the default applies.
func (s *State) PolicyOf(ino proto.InodeID) (p proto.Policy, own bool) {
	slot, ok := s.readable(ino)
	if !ok || ino == proto.RootInode {
		return s.DefaultPolicy(), false
	}
	number := s.policyNumber(slot)
	if s.inodes.get(slot).kind() == typeFile {
		return s.policy(number), true
	}
	return s.policy(s.orDefault(number)), number != 0
}

// DefaultPolicy returns the cluster's default.
func (s *State) DefaultPolicy() proto.Policy {
	if len(s.policies) == 0 {
		return s.config.Policy()
	}
	return s.policy(s.orDefault(0))
}

// HasPolicies reports whether any policy has ever been set.
func (s *State) HasPolicies() bool { return len(s.policies) > 0 }

// usedPolicies is indexed by number.
func (t *tables) usedPolicies() []bool {
	used := make([]bool, len(t.policies)+1)
	for key := range t.owners.numbers {
		used[key.policy] = true
	}
	for _, job := range t.policyJobs {
		used[job.number] = true
	}
	return used
}

// intern returns the number of a policy, or 0 if the table is full. It reuses numbers only then.
func (t *tables) intern(p proto.Policy) uint32 {
	if i := slices.Index(t.policies, p); i >= 0 {
		return uint32(i + 1)
	}
	if len(t.policies) < MaxPolicies {
		t.policies = append(slices.Clip(t.policies), p) // a copy: snapshots share the slice
		if len(t.policies) == 1 && t.snapshots.copyCount() > 0 {
			t.deriveClaims()
		}
		return uint32(len(t.policies))
	}
	free := slices.Index(t.usedPolicies()[1:], false)
	if free >= 0 {
		t.policies = slices.Clone(t.policies)
		t.policies[free] = p
	}
	return uint32(free + 1)
}

// CheckSetPolicy returns what SetPolicy would fail with, unless that is a full table.
func (s *State) CheckSetPolicy(c *SetPolicy) proto.Kind {
	slot, ok := s.inode(c.Inode)
	if !ok {
		return proto.Stale
	}
	n := s.inodes.get(slot)
	switch {
	case s.level < policyLevel(c.Policy):
		return proto.NotSupported
	case !n.isDir() && n.kind() != typeFile, len(c.Path) > MaxAddress, c.Policy != proto.Policy{} && c.Policy.Validate() != nil:
		return proto.Invalid
	case !c.Cred.Owns(s.perms(slot)):
		return proto.NotPermitted
	}
	dir := c.Parent
	if n.isDir() {
		dir = c.Inode
	}
	others := slices.DeleteFunc(slices.Clone(s.policyJobs), c.replaces)
	if s.covering(others, dir) >= 0 || c.Recursive && n.isDir() && len(others) >= MaxPolicyJobs {
		return proto.Busy
	}
	return proto.OK
}

// SetPolicy sets the policy of a file or directory, with the rights of chmod. It changes no time and
// no change counter. NoSpace: MaxPolicies are in use. Busy: a job covers the inode and could undo
// the change, or there are MaxPolicyJobs.
type SetPolicy struct {
	Header
	Inode  proto.InodeID
	Parent proto.InodeID // the directory in which the caller found it
	Policy proto.Policy  // zero: the cluster's default; for the root, the one it was created with
	// Recursive starts a job for a directory. It replaces the caller's job on the same one.
	Recursive bool
	Path      string // names the job; at most MaxAddress bytes
}

func (c *SetPolicy) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *SetPolicy) effects() Effects         { return Effects{ChangesPolicy: true} }

func (c *SetPolicy) Op() Op {
	if c.Policy.Tiered() {
		return OpSetTieredPolicy
	}
	return OpSetPolicy
}

func (c *SetPolicy) fields(f codec) codec {
	f = f.header(&c.Header).inode(&c.Inode).inode(&c.Parent).policy(&c.Policy).flag(&c.Recursive).text(&c.Path)
	if f.op != OpSetTieredPolicy {
		return f
	}
	f = f.text(&c.Policy.ColdLabel)
	return f.require(c.Policy.Tiered())
}

func (c *SetPolicy) apply(s *State) Result {
	if kind := s.CheckSetPolicy(c); kind != proto.OK {
		return Result{Kind: kind}
	}
	var number uint32
	if c.Policy != (proto.Policy{}) {
		if number = s.intern(c.Policy); number == 0 {
			return Result{Kind: proto.NoSpace}
		}
	}
	slot := c.Inode.Slot()
	kind := s.inodes.get(slot).kind()
	s.openUnseen(slot).stampPolicy(s.numberFor(kind, number))
	if c.Inode == proto.RootInode {
		number = 0 // the directories below follow the default
	}
	if c.Recursive && kind == typeDir {
		return Result{Inode: c.Inode, Job: c.addJob(&s.tables, number)}
	}
	return Result{Inode: c.Inode}
}

// stampPolicy changes the number of an inode, and with it the claims of a file on shared chunks.
func (e editor) stampPolicy(number uint32) {
	n := e.t.inodes.get(e.slot)
	key := e.t.owner(n)
	if key.policy == number {
		return
	}
	if n.kind() == typeFile && e.t.counts.references > 0 {
		for at := e.t.chunkFrom(n.content, 0); at != 0; at = e.t.chunkFrom(n.content, e.t.chunks.get(at).index()+1) {
			if c := e.t.chunks.get(at); c.reference() {
				e.t.moveClaim(c.target(), key.policy, number)
			}
		}
	}
	e.t.touchChunks(e.slot, 0, e.t.config.LastChunk())
	key.policy = number
	e.putOwner(key)
}

// chunkPolicy returns the policy of a chunk that is not a reference. A shard has one replica.
func (t *tables) chunkPolicy(c *chunk) proto.Policy {
	if c.shard() {
		return shardPolicy
	}
	return t.policy(t.chunkPolicyNumber(c))
}

func (t *tables) chunkPolicyNumber(c *chunk) uint32 {
	if c.shared() {
		return c.indexLow &^ frozenClaim
	}
	return t.policyNumber(c.inode)
}

// suits reports whether a new chunk under a policy may be written to a valid chain.
func (t *tables) suits(chain []proto.NodeID, number uint32) bool {
	p := t.policy(number)
	return len(chain) >= int(p.MinReplicas) &&
		!slices.ContainsFunc(chain, func(node proto.NodeID) bool { return !p.Allows(t.sites[node]) })
}

// checkNewChain is checkChain for a new chunk under a policy.
func (t *tables) checkNewChain(chain []proto.NodeID, number uint32) proto.Kind {
	kind := t.checkChain(chain)
	if kind == proto.OK && !t.suits(chain, number) {
		return proto.TooFewReplicas
	}
	return kind
}

// assignFirst gives a new file its first chunk. It assigns none if the chain was placed before the
// directory's policy changed; the first write then asks for one.
func (e editor) assignFirst(chain []proto.NodeID) []Chunk {
	if !e.t.suits(chain, e.t.policyNumber(e.slot)) {
		return nil
	}
	return []Chunk{e.t.chunkInfo(e.newChunk(0, chain))}
}

func (w *checkpointWriter) policies(t *tables) {
	w.begin(sectionPolicies)
	for _, p := range t.policies {
		w.put = writing(w.put).storedPolicy(&p).data
		w.next()
	}
}

func (l *loader) loadPolicy() {
	p := loadValue(l, codec.storedPolicy)
	ok := l.level >= policyLevel(p) && len(l.policies) < MaxPolicies && p.Validate() == nil
	l.check(ok && !slices.Contains(l.policies, p), "a policy out of range")
	l.policies = append(l.policies, p)
}

func (l *loader) afterPolicies() {
	l.check(l.lastPolicy <= uint32(len(l.policies)), "a reference to a policy that does not exist")
	if l.err == nil && len(l.policies) > 0 && (l.lastPolicy > 0 || l.snapshots.copyCount() > 0) && l.counts.references > 0 {
		l.deriveClaims()
	}
}
