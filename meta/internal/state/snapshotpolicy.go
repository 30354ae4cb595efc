package state

import "github.com/distrifs/distrifs/proto"

// A storage policy is a setting and not content, so a snapshot does not freeze it. An inode that still
// has a name has its present policy, and any other has the one that its frozen copy got. A copy with an
// outdated policy would otherwise convert the chunks that it shares with the live file.

func (v view) policy() uint32 {
	switch live := v.t.liveID(v.slot); {
	case live == proto.RootInode: // its policy is the default, which 0 stands for
		return 0
	case live != 0:
		return v.t.policyNumber(v.slot)
	}
	return v.t.policyNumber(v.data)
}

// hasOwnPolicy reports whether a copy of an inode would inherit another policy from a copy of dir.
func (v view) hasOwnPolicy(dir view) bool {
	return v.policy() != v.t.numberFor(v.t.inodes.get(v.data).kind(), dir.policy())
}

// PolicyCopy returns the command that gives a live inode the policy of one in a snapshot, or nil if it
// has that policy. Stale: one of them is gone. Invalid: their types differ, or to is the root.
func (s *State) PolicyCopy(from, to proto.InodeID) (*SetPolicy, proto.Kind) {
	v, ok := s.view(from)
	slot, exists := s.inode(to)
	if !ok || !exists {
		return nil, proto.Stale
	}
	kind, want, have := s.inodes.get(slot).kind(), v.policy(), s.policyNumber(slot)
	switch {
	case kind != s.inodes.get(v.data).kind() || to == proto.RootInode:
		return nil, proto.Invalid
	case want == have, kind == typeFile && s.policy(want) == s.policy(have):
		return nil, proto.OK
	case want == 0 && kind == typeDir:
		return &SetPolicy{Inode: to}, proto.OK
	}
	return &SetPolicy{Inode: to, Policy: s.policy(want)}, proto.OK
}
