package wal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/proto"
)

// The file "member" exists once a group has been asked to take a second member. It holds two equal
// copies of 4 KiB. They are overwritten and synced one after the other, so a member can vote on a
// full disk, and the first intact copy is always current. Numbers are little-endian.
//
//	offset size
//	     0    8  magic "DFS-MBR\n"
//	     8    4  format version of what follows the checksum: 1
//	    12    4  CRC-32C of bytes 0 to 11 and 16 to 4095
//	    16   16  cluster
//	    32    8  group, never 0
//	    40    8  id of this member
//	    48    8  Raft term
//	    56    8  the member voted for in that term, or 0
//	    64    8  an index that is committed and in this directory
//	    72    1  1 while the checkpoint with that index is replacing the log (install.go), else 0
//	    73    1  length n of the reason why this member may never take part again; 0: it may
//	    74    2  length m of the membership
//	    76    n  the reason
//	  76+n    m  the newest membership applied (consensus.Membership.Encode); zeros follow
const (
	memberName    = "member"
	memberMagic   = "DFS-MBR\n"
	memberVersion = 1
	memberFixed   = 76
	memberCopy    = 4096
	memberSyncs   = 2 // that a change takes
	maxMemberFile = 1 << 16
)

// Identity says which member of which group a directory belongs to.
type Identity struct {
	Cluster proto.ClusterID
	Group   uint64 // random; a restored cluster gets a new one
	Self    uint64
}

// memberState is the content of the file.
type memberState struct {
	Identity
	term, vote, commit uint64
	installing         bool
	retired            string
	members            consensus.Membership
}

// encode returns one copy.
func (m *memberState) encode() []byte {
	b := binary.LittleEndian.AppendUint32([]byte(memberMagic), memberVersion)
	b = append(append(b, 0, 0, 0, 0), m.Cluster[:]...)
	for _, word := range []uint64{m.Group, m.Self, m.term, m.vote, m.commit} {
		b = binary.LittleEndian.AppendUint64(b, word)
	}
	var installing byte
	if m.installing {
		installing = 1
	}
	retired := m.retired[:min(len(m.retired), 255)]
	members := m.members.Encode(nil)
	b = binary.LittleEndian.AppendUint16(append(b, installing, byte(len(retired))), uint16(len(members)))
	b = append(append(b, retired...), members...)
	b = append(b, make([]byte, memberCopy-len(b))...)
	binary.LittleEndian.PutUint32(b[12:], memberSum(b))
	return b
}

func memberSum(b []byte) uint32 {
	return crc32.Update(crc32.Checksum(b[:12], castagnoli), castagnoli, b[16:])
}

func decodeMember(b []byte) (*memberState, error) {
	damaged := proto.E(proto.Damaged, "", "", "it does not match its checksum or format; "+rejoin)
	if len(b) != memberCopy || string(b[:8]) != memberMagic || binary.LittleEndian.Uint32(b[12:]) != memberSum(b) {
		return nil, damaged
	}
	version := binary.LittleEndian.Uint32(b[8:])
	if version > memberVersion {
		return nil, newerFormat(version, memberVersion)
	}
	start := memberFixed + int(b[73])
	end := start + int(binary.LittleEndian.Uint16(b[74:]))
	if version == 0 || b[72] > 1 || end > memberCopy || len(bytes.TrimLeft(b[end:], "\x00")) > 0 {
		return nil, damaged
	}
	word := func(i int) uint64 { return binary.LittleEndian.Uint64(b[32+8*i:]) }
	members, err := consensus.DecodeMembership(b[start:end])
	m := &memberState{
		Identity: Identity{Cluster: proto.ClusterID(b[16:32]), Group: word(0), Self: word(1)},
		term:     word(2), vote: word(3), commit: word(4),
		installing: b[72] == 1, retired: string(b[memberFixed:start]), members: members,
	}
	if err != nil || m.Group == 0 || !consensus.ValidID(m.Self) {
		return nil, damaged
	}
	return m, nil
}

// rejoin is the remedy for whatever is wrong with the directory of one member among several.
const rejoin = "keep the directory, and start this master on a new one with --join if the cluster has a leader; " +
	"if the masters that it needs are lost, use 'distrifs restore' on the newest directory or backup"

// loadMember returns nil if there is no file.
func loadMember(fsys disk.FS, dir string) (*memberState, error) {
	path := filepath.Join(dir, memberName)
	b, err := disk.ReadFile(fsys, path, maxMemberFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var m *memberState
	if err == nil {
		first := min(len(b), memberCopy)
		if m, err = decodeMember(b[:first]); proto.KindOf(err) == proto.Damaged {
			m, err = decodeMember(b[first:])
		}
	}
	if e := new(proto.Error); errors.As(err, &e) {
		return nil, proto.E(e.Kind, "read", path, e.Detail)
	}
	return m, err
}

func (m *memberState) create(fsys disk.FS, dir string) error {
	return disk.ReplaceFile(inPlaceFS{fsys}, filepath.Join(dir, memberName), bytes.Repeat(m.encode(), 2), disk.PrivateFile)
}

// inPlaceFS makes files that can be overwritten on a full disk.
type inPlaceFS struct{ disk.FS }

func (fsys inPlaceFS) OpenFile(name string, flag int, perm fs.FileMode) (disk.File, error) {
	f, err := fsys.FS.OpenFile(name, flag, perm)
	if err == nil {
		disk.KeepInPlace(f)
	}
	return f, err
}

// save overwrites the file. Both copies must be intact, unless m is what they hold already.
func (m *memberState) save(fsys disk.FS, dir string) error {
	f, err := fsys.OpenFile(filepath.Join(dir, memberName), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	b := m.encode()
	for offset := int64(0); err == nil && offset <= memberCopy; offset += memberCopy {
		if _, err = f.WriteAt(b, offset); err == nil {
			err = f.Sync()
		}
	}
	return errors.Join(err, f.Close())
}

// ReadIdentity returns a directory's identity and the address at which the other members expect it.
// The address is empty if there are none, and the identity zero if there never were.
func ReadIdentity(fsys disk.FS, dir string) (id Identity, address string, err error) {
	m, err := loadMember(fsys, dir)
	if m == nil {
		return Identity{}, "", err
	}
	if self, _ := m.members.Find(m.Self); len(m.members.Members) > 1 {
		address = self.Address
	}
	return m.Identity, address, nil
}

// Join makes an empty directory that of a new member. ask has the group admit it, and is called only
// when the directory is known to be usable. After an error a directory that Join made is removed.
func Join(fsys disk.FS, dir string, ask func() (Identity, consensus.Membership, error)) error {
	return populate(fsys, dir, func() error {
		id, members, err := ask()
		if err != nil {
			return err
		}
		return (&memberState{Identity: id, members: members}).create(fsys, dir)
	})
}

// Identity returns the zero value until the group has been founded or joined.
func (g *Group) Identity() Identity {
	if m := g.member.Load(); m != nil {
		return m.Identity
	}
	return Identity{}
}

// Found prepares a group of one for more members. It does nothing if that has been done.
func (g *Group) Found(cluster proto.ClusterID) error {
	g.memberFile <- struct{}{}
	defer func() { <-g.memberFile }()
	if g.member.Load() != nil {
		return nil
	}
	random := uuid.New()
	m := &memberState{
		Identity: Identity{Cluster: cluster, Group: binary.LittleEndian.Uint64(random[:]) | 1, Self: consensus.Founder},
		term:     g.Status().Term, vote: consensus.Founder, commit: g.applied.Load(), members: founderAlone,
	}
	if err := m.create(g.opts.FS, g.opts.Dir); err != nil {
		return &proto.Error{Kind: proto.KindOf(err), Op: "create the file of the master group in", Subject: g.opts.Dir, Err: err}
	}
	g.member.Store(m)
	close(g.founded)
	return nil
}

var founderAlone = consensus.Membership{Members: []consensus.Member{{ID: consensus.Founder}}}

// updateMember durably changes the file. It waits for descriptors, and for the space that a
// copy-on-write filesystem needs.
func (g *Group) updateMember(change func(*memberState)) error {
	g.memberFile <- struct{}{}
	defer func() { <-g.memberFile }()
	g.savingSince.Store(new(time.Now()))
	defer g.savingSince.Store(nil)
	next := *g.member.Load()
	change(&next)
	next.members = g.renumbering.Apply(next.members)
	for warned := false; ; warned = true {
		began := time.Now()
		err := next.save(g.opts.FS, g.opts.Dir)
		if err == nil {
			g.noteSync(time.Since(began) / memberSyncs)
			syncx.Notify(g.wake) // a probe may be due now
			g.member.Store(&next)
			return nil
		}
		if !warned && disk.IsFull(err) {
			g.opts.Logger.Error("this master cannot vote until its disk has free space", "dir", g.opts.Dir, "error", err)
		}
		if !disk.IsFull(err) && !disk.IsExhausted(err) || !g.pause(roomAgain) {
			return err
		}
	}
}

// Retire stops this member for good if cause is consensus.ErrRemoved or a consensus.Disqualified:
// the group fails, and the directory is refused from now on. Other causes are ignored.
func (g *Group) Retire(cause error) {
	if cause != error(consensus.ErrRemoved) && !errors.As(cause, new(consensus.Disqualified)) || g.failure() != nil {
		return
	}
	reason := cause.Error()
	if cause == error(consensus.ErrRemoved) {
		reason = "it has been removed from its group"
	}
	g.node.Stop()
	if err := g.updateMember(func(m *memberState) { m.retired = reason }); err != nil {
		g.opts.Logger.Error("cannot record that this master must not start again", "dir", g.opts.Dir, "error", err)
	}
	g.fail(&Retired{Dir: g.opts.Dir, Reason: reason, Removed: cause == error(consensus.ErrRemoved)})
}

// RetireReplaced is Retire for a master that a restore has replaced, which may never have had a
// second member. After an error the group works on, and the caller must stop it.
func (g *Group) RetireReplaced(cluster proto.ClusterID, reason string) error {
	if err := g.Found(cluster); err != nil {
		return err
	}
	g.Retire(consensus.Disqualified(reason))
	return nil
}

// Retired is the failure of a member that must never take part again.
type Retired struct {
	Dir, Reason string
	Removed     bool // by an operator, while it was running
}

func (r *Retired) Error() string {
	return fmt.Sprintf("the master in %s cannot serve any more: %s; %s", r.Dir, r.Reason, rejoin)
}
