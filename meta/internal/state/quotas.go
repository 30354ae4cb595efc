package state

import (
	"cmp"
	"iter"
	"maps"
	"slices"

	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/proto"
)

// A quota limits the usage of an account. The state only stores the limits. Apply never checks them,
// because a command may stand for something that a client has already reported as done; the leader
// checks them before it logs a command or lends credit.
//
// The checkpoint section has, in order of accounts: u32 volume, u8 scope, u32 id, u64 inodes, u64 bytes.
const (
	OpSetQuota    Op    = 80
	sectionQuotas uint8 = 29
)

// Bounds of quotas.
const (
	MaxQuotas = 1 << 16
	MaxLimit  = 1<<63 - 1
)

func (f codec) account(v *Account) codec { return f.u32(&v.Volume).u8((*uint8)(&v.Scope)).u32(&v.ID) }

// Compare orders accounts by volume, scope and id.
func (a Account) Compare(b Account) int {
	return cmp.Or(cmp.Compare(a.Volume, b.Volume), cmp.Compare(a.Scope, b.Scope), cmp.Compare(a.ID, b.ID))
}

// Valid reports whether the scope, id and limits are in range.
func (c *SetQuota) Valid() bool {
	return c.Scope <= ScopeEveryUser && (c.Scope == ScopeUser || c.Scope == ScopeGroup || c.ID == 0) &&
		max(c.Limit.Inodes, c.Limit.Bytes) <= MaxLimit && (c.Scope != ScopeTotal || c.Limit.Inodes == 0)
}

// Level returns the feature level that the command needs.
func (c *SetQuota) Level() proto.FeatureLevel {
	if c.Scope > ScopeGroup {
		return 13
	}
	return 10
}

// After returns the limits that the command makes of earlier ones.
func (c *SetQuota) After(limit Usage) Usage {
	if c.SetInodes {
		limit.Inodes = c.Limit.Inodes
	}
	if c.SetBytes {
		limit.Bytes = c.Limit.Bytes
	}
	return limit
}

// quotaTable holds the limits that are not zero.
type quotaTable struct {
	volumes *volumeTree

	limits   map[Account]Usage
	byVolume map[uint32]map[Account]struct{} // an index; not in a frozen copy
	totals   int                             // limits of ScopeTotal; likewise
}

func newQuotaTable() quotaTable {
	return quotaTable{limits: map[Account]Usage{}, byVolume: map[uint32]map[Account]struct{}{}}
}

func (t *quotaTable) freeze() quotaTable { return quotaTable{limits: maps.Clone(t.limits)} }

func (t *quotaTable) put(a Account, limit Usage) {
	if a.Scope == ScopeTotal {
		t.totals += int(min(limit.Bytes, 1)) - int(min(t.limits[a].Bytes, 1))
	}
	if limit == (Usage{}) {
		delete(t.limits, a)
		if delete(t.byVolume[a.Volume], a); len(t.byVolume[a.Volume]) == 0 {
			delete(t.byVolume, a.Volume)
		}
		return
	}
	if t.byVolume[a.Volume] == nil {
		t.byVolume[a.Volume] = map[Account]struct{}{}
	}
	t.limits[a], t.byVolume[a.Volume][a] = limit, struct{}{}
}

func (t *quotaTable) has(volume uint32) bool { return len(t.byVolume[volume]) > 0 }

func (t *quotaTable) forget(volume uint32) {
	for a := range t.byVolume[volume] {
		t.put(a, Usage{})
	}
}

// SetQuota changes the limits of an account; 0 is no limit. NotFound: the volume has been removed.
// NoSpace: there are MaxQuotas others.
type SetQuota struct {
	Account
	Limit               Usage
	SetInodes, SetBytes bool // otherwise that limit stays
}

func (*SetQuota) Op() Op                     { return OpSetQuota }
func (c *SetQuota) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *SetQuota) effects() Effects         { return Effects{ChangesQuotas: true, QuotaVolume: c.Volume} }

func (c *SetQuota) fields(f codec) codec {
	return f.account(&c.Account).flag(&c.SetInodes).u64(&c.Limit.Inodes).flag(&c.SetBytes).u64(&c.Limit.Bytes)
}

func (c *SetQuota) apply(s *State) Result {
	if s.level < c.Level() {
		return Result{Kind: proto.Invalid}
	}
	old := s.OwnLimit(c.Account)
	limit, raised := c.After(old), func(from, to uint64) bool { return from == to || from != 0 && from < to }
	return Result{Kind: s.quotas.set(c), Raised: raised(old.Inodes, limit.Inodes) && raised(old.Bytes, limit.Bytes)}
}

func (t *quotaTable) set(c *SetQuota) proto.Kind {
	old, exists := t.limits[c.Account]
	limit := c.After(old)
	switch {
	case !c.Valid():
		return proto.Invalid
	case !t.volumes.isLive(c.Volume):
		return proto.NotFound
	case !exists && limit != Usage{} && len(t.limits) >= MaxQuotas:
		return proto.NoSpace
	}
	t.put(c.Account, limit)
	return proto.OK
}

// QuotaCount returns how many accounts have a limit.
func (s *State) QuotaCount() int { return len(s.quotas.limits) }

// TotalCount returns how many volumes have a limit on their total.
func (s *State) TotalCount() int { return s.quotas.totals }

// OwnLimit returns the limits that were set on an account; 0 is none.
func (s *State) OwnLimit(a Account) Usage { return s.quotas.limits[a] }

// HasDefault reports whether the limits for every user apply to an account. Root is exempt, because
// the files that it restores for a user are its own until it gives them away.
func (a Account) HasDefault() bool { return a.Scope == ScopeUser && a.ID != 0 }

// Limit returns the limits that apply to an account: its own, or else those for every user.
func (s *State) Limit(a Account) Usage {
	limit := s.quotas.limits[a]
	if a.HasDefault() {
		every := s.quotas.limits[Account{Volume: a.Volume, Scope: ScopeEveryUser}]
		limit = Usage{cmp.Or(limit.Inodes, every.Inodes), cmp.Or(limit.Bytes, every.Bytes)}
	}
	return limit
}

// Quotas yields all accounts that have a limit, in no order.
func (s *State) Quotas() iter.Seq2[Account, Usage] { return maps.All(s.quotas.limits) }

// QuotasOf yields the accounts of one volume that have a limit, in no order.
func (s *State) QuotasOf(volume uint32) iter.Seq[Account] {
	return maps.Keys(s.quotas.byVolume[volume])
}

// Limited returns the accounts with a limit that a payer's inodes count in, innermost first. byOwner
// reports whether those may differ for another user or group.
func (s *State) Limited(p Payer) (accounts []Account, byOwner bool) { return s.quotas.limited(p) }

func (t *quotaTable) limited(p Payer) (accounts []Account, byOwner bool) {
	for id := range t.volumes.outward(p.Volume) {
		set := t.byVolume[id]
		if len(set) == 0 {
			continue
		}
		has := func(a Account) bool { _, ok := set[a]; return ok }
		whole := len(accounts)
		for _, a := range [...]Account{{Volume: id}, {Volume: id, Scope: ScopeTotal}} {
			if has(a) {
				accounts = append(accounts, a)
			}
		}
		byOwner = byOwner || len(set) > len(accounts)-whole
		if user := (Account{id, ScopeUser, p.UID}); has(user) || user.HasDefault() && has(Account{Volume: id, Scope: ScopeEveryUser}) {
			accounts = append(accounts, user)
		}
		if group := (Account{id, ScopeGroup, p.GID}); has(group) {
			accounts = append(accounts, group)
		}
	}
	return accounts, byOwner
}

// UnderQuota reports whether a volume, or one that encloses it, has any quota.
func (s *State) UnderQuota(volume uint32) bool {
	for id := range s.volumes.outward(volume) {
		if s.quotas.has(id) {
			return true
		}
	}
	return false
}

// Cost is the most that a command adds to the usage of Payer. Accounts that From counts in too, if it
// is set, have the bytes and the inode already.
type Cost struct {
	Payer
	Usage
	From     *Payer
	Retains  uint64 // further bytes, which only a total counts
	Retained bool   // a total has the bytes of Usage already
}

// On returns what the cost adds to an account of its payer.
func (c Cost) On(a Account) Usage {
	switch {
	case a.Scope != ScopeTotal:
		return c.Usage
	case c.Retained:
		return Usage{Bytes: c.Retains}
	}
	return Usage{Bytes: c.Bytes + c.Retains}
}

// AddsBlocks reports whether a commit would make blocks count that do not yet.
func (s *State) AddsBlocks(c *Commit) bool {
	if c.Exact {
		return len(c.Written) > 0 && c.Written.CountMinus(s.BlocksWithin(c.Inode, c.Written.Hull())) > 0
	}
	return slices.ContainsFunc(c.Chunks, func(id proto.ChunkID) bool {
		chunk, ok := s.Chunk(id)
		return ok && !chunk.Committed
	})
}

func (t *tables) costOfEntry(parent proto.InodeID, cred *Cred) []Cost {
	dir, ok := t.inode(parent)
	if !ok {
		return nil
	}
	_, gid := cred.Inherit(t.perms(dir), typeFile, 0)
	return []Cost{{Payer: Payer{t.volume(dir), cred.UID, gid}, Usage: Usage{Inodes: 1}}}
}

// costOfBlocks is that of replacing a file's blocks within a run by added.
func (t *tables) costOfBlocks(slot uint32, added blockset.Set, within blockset.Run) []Cost {
	if len(added) == 0 {
		return nil
	}
	blocks := added.Count()
	blocks -= min(blocks, t.blocksWithin(slot, within).Count())
	return []Cost{{Payer: t.chargeOf(slot).Payer, Usage: Usage{Bytes: blocks * proto.BlockSize}}}
}

func (w *checkpointWriter) quotas(t *tables) {
	w.begin(sectionQuotas)
	for _, a := range slices.SortedFunc(maps.Keys(t.quotas.limits), Account.Compare) {
		w.put = writing(w.put).account(&a).data
		w.u64(t.quotas.limits[a].Inodes)
		w.u64(t.quotas.limits[a].Bytes)
		w.next()
	}
}

func (l *loader) loadQuotas() {
	var last *Account
	l.each(sectionQuotas, func() {
		c := SetQuota{Account: loadValue(l, codec.account), Limit: Usage{l.u64(), l.u64()}, SetInodes: true, SetBytes: true}
		ok := (last == nil || last.Compare(c.Account) < 0) && c.Limit != Usage{}
		l.check(ok && l.execute(&c).Kind == proto.OK, "a quota out of order or range")
		last = &c.Account
	})
}
