package consensus

import (
	"encoding/binary"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/distrifs/distrifs/proto"
)

const (
	// MaxMembers allows seven voters while two are being replaced.
	MaxMembers = 9
	// MaxAddress is the longest address of a member, in bytes.
	MaxAddress = 255
	// Founder is the id of the member that a group begins with.
	Founder uint64 = 1
)

// Member is one master of the group.
type Member struct {
	ID      uint64
	Address string
	Learner bool // receives the log but does not vote
}

// Membership lists the members in the order in which they joined. Its list is never modified.
type Membership struct {
	Index   uint64 // of the record that made it
	Members []Member
}

// ValidID reports whether Raft can use id for a member.
func ValidID(id uint64) bool { return id != raft.None && !raft.IsLocalMsgTarget(id) }

// Find returns the member with an id.
func (m Membership) Find(id uint64) (Member, bool) {
	if i := slices.IndexFunc(m.Members, func(member Member) bool { return member.ID == id }); i >= 0 {
		return m.Members[i], true
	}
	return Member{}, false
}

// Voters returns the ids of the members that vote.
func (m Membership) Voters() (ids []uint64) {
	for _, member := range m.Members {
		if !member.Learner {
			ids = append(ids, member.ID)
		}
	}
	return ids
}

// With returns the membership with a member added, or replaced if its id is present.
func (m Membership) With(member Member) Membership {
	members := slices.Clone(m.Members)
	if i := slices.IndexFunc(members, func(other Member) bool { return other.ID == member.ID }); i >= 0 {
		members[i] = member
		return Membership{Members: members}
	}
	return Membership{Members: append(members, member)}
}

// Without returns the membership with a member removed.
func (m Membership) Without(id uint64) Membership {
	return Membership{Members: slices.DeleteFunc(slices.Clone(m.Members), func(other Member) bool { return other.ID == id })}
}

func (m Membership) confState() *raftpb.ConfState {
	conf := &raftpb.ConfState{Voters: m.Voters()}
	for _, member := range m.Members {
		if member.Learner {
			conf.Learners = append(conf.Learners, member.ID)
		}
	}
	return conf
}

// Encode appends the membership to dst. Numbers are little-endian:
//
//	u64 index, u8 count, and for each member: u64 id, u8 learner (0 or 1), u8 length, address
func (m Membership) Encode(dst []byte) []byte {
	dst = append(binary.LittleEndian.AppendUint64(dst, m.Index), byte(len(m.Members)))
	for _, member := range m.Members {
		var learner byte
		if member.Learner {
			learner = 1
		}
		dst = append(binary.LittleEndian.AppendUint64(dst, member.ID), learner, byte(len(member.Address)))
		dst = append(dst, member.Address...)
	}
	return dst
}

var errMembership = proto.E(proto.Malformed, "", "", "invalid list of masters")

// DecodeMembership is the inverse of Encode. It requires distinct ids and at least one voter.
func DecodeMembership(b []byte) (m Membership, err error) {
	const head, fixed = 9, 10
	if len(b) < head || b[8] > MaxMembers {
		return m, errMembership
	}
	count := int(b[8])
	m.Index, b = binary.LittleEndian.Uint64(b), b[head:]
	for range count {
		if len(b) < fixed || b[8] > 1 || len(b) < fixed+int(b[9]) {
			return m, errMembership
		}
		end := fixed + int(b[9])
		member := Member{ID: binary.LittleEndian.Uint64(b), Learner: b[8] == 1, Address: string(b[fixed:end])}
		if _, twice := m.Find(member.ID); twice || !ValidID(member.ID) {
			return m, errMembership
		}
		m.Members, b = append(m.Members, member), b[end:]
	}
	if len(b) > 0 || len(m.Voters()) == 0 {
		return m, errMembership
	}
	return m, nil
}
