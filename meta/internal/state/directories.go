package state

import (
	"bytes"
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// A directory entry is a block in the directory's arena:
//
//	inode          4 bytes  slot
//	discriminator  1 byte   low 8 bits of the cookie
//	type           1 byte   of the inode: mode >> 12
//	length         1 byte   of the name
//	name
//
// Its cookie is the hash of the name << 8 | discriminator, which is the lowest that no
// entry with the same hash has when the entry is made.
const entryHead = 7

func entryInode(e []byte) uint32 { return binary.LittleEndian.Uint32(e) }
func entryName(e []byte) []byte  { return e[entryHead : entryHead+int(e[6])] }

// hashName is the seeded hash behind the cookies; the upper 55 bits are used.
func hashName(seed uint64, name []byte) uint64 {
	var d xxhash.Digest
	d.ResetWithSeed(seed)
	_, _ = d.Write(name)
	return d.Sum64()
}

// cookieBase is the smallest cookie that a name may have. It is at least 256, so that
// no cookie is one of 0 (the start), 1 (".") and 2 ("..").
func (t *tables) cookieBase(name []byte) uint64 {
	return max(t.hash(t.config.Seed, name)>>9, 1) << 8
}

// entryKeys are the keys of the entries in one arena: their cookies.
type entryKeys struct {
	t     *tables
	arena *arena
}

func (k *entryKeys) key(entry uint32) uint64 {
	e := k.arena.block(entry)
	return k.t.cookieBase(entryName(e)) | uint64(e[4])
}

// entryTrie is for the entries of a directory, and the changed ones of its versions.
func (t *tables) entryTrie(dir uint32) trie {
	keys := &t.entryKeys[slotArena(dir)]
	return trie{keys.arena, keys}
}

// findEntry looks a name up. Without such an entry, cookie is the one it would get;
// 0: there are 256 names with the same hash.
func (t *tables) findEntry(dir uint32, name []byte) (entry ref, cookie uint64) {
	tr, root := t.entryTrie(dir), t.directory(dir).root
	base := t.cookieBase(name)
	vacant := base
	for at := base; ; {
		found, key := tr.ceil(root, at)
		if found == 0 || key>>8 != base>>8 {
			break
		}
		if bytes.Equal(entryName(tr.block(found)), name) {
			return found, key
		}
		if key == vacant {
			vacant++
		}
		at = key + 1
	}
	if vacant>>8 != base>>8 {
		vacant = 0
	}
	return 0, vacant
}

// addEntry adds a name under the cookie that findEntry gave.
func (e editor) addEntry(name []byte, cookie uint64, child editor) {
	e.preserveEntry(cookie, name)
	e.addTypedEntry(name, cookie, child, e.t.inodes.get(child.slot).mode)
	e.t.laterNames.note(e.t, child.slot, entryPlace{e.slot, cookie})
}

// addTypedEntry adds an entry without preserving it. It takes the child's mode, which saves the
// loader a cache miss.
func (e editor) addTypedEntry(name []byte, cookie uint64, child editor, mode uint16) {
	entry := e.t.newEntry(e.slot, name, cookie, child.slot, mode)
	d := e.directory()
	d.root = e.t.entryTrie(e.slot).insert(d.root, cookie, entry)
	d.entries++
	child.noteCookie(mode, cookie)
}

func (e editor) noteCookie(mode uint16, cookie uint64) {
	if uint32(mode)&typeMask == typeDir {
		e.directory().cookie = cookie
	}
}

func (t *tables) newEntry(dir uint32, name []byte, cookie uint64, inode uint32, mode uint16) ref {
	a := t.arenaOf(dir)
	entry := a.alloc(entryHead + len(name))
	e := a.mut(entry)
	e[4], e[6] = byte(cookie), byte(len(name))
	copy(e[entryHead:], name)
	putEntryInode(e, inode, mode)
	return entry
}

// pointEntry makes an entry name another inode.
func (e editor) pointEntry(l *location, child editor) {
	mode := e.t.inodes.get(child.slot).mode
	e.preserveEntry(l.cookie, l.name)
	at := entryPlace{e.slot, l.cookie}
	e.t.laterNames.forget(entryInode(e.arena().block(l.entry)), at)
	putEntryInode(e.arena().mut(l.entry), child.slot, mode)
	e.t.laterNames.note(e.t, child.slot, at)
	child.noteCookie(mode, l.cookie)
}

func putEntryInode(e []byte, inode uint32, mode uint16) {
	binary.LittleEndian.PutUint32(e, inode)
	e[5] = byte(mode >> 12)
}

func (e editor) removeEntry(cookie uint64) {
	e.preserveEntry(cookie, nil)
	d := e.directory()
	root, entry := e.t.entryTrie(e.slot).remove(d.root, cookie)
	d.root = root
	d.entries--
	e.t.laterNames.forget(entryInode(e.arena().block(entry)), entryPlace{e.slot, cookie})
	e.arena().release(entry)
}

// dirSlot finds a directory that the caller may search. Stale, NotDir, Access.
func (t *tables) dirSlot(id proto.InodeID, cred *Cred) (uint32, proto.Kind) {
	slot, ok := t.inode(id)
	switch {
	case !ok:
		return 0, proto.Stale
	case !t.inodes.get(slot).isDir():
		return 0, proto.NotDir
	case !t.may(slot, cred, posix.Exec):
		return 0, proto.Access
	}
	return slot, proto.OK
}

func isDot(name []byte) bool    { return string(name) == "." }
func isDotDot(name []byte) bool { return string(name) == ".." }

// Lookup finds a name in a directory; "." and ".." are the directory and its parent.
// Stale, NotDir, Access (no search permission), NameTooLong, NotFound.
func (s *State) Lookup(parent proto.InodeID, name []byte, cred Cred) (Attr, proto.Kind) {
	if parent.InSnapshot() {
		return s.snapshotLookup(parent, name, &cred)
	}
	dir, kind := s.dirSlot(parent, &cred)
	if kind != proto.OK {
		return Attr{}, kind
	}
	if kind := posix.CheckName(name); kind != proto.OK {
		return Attr{}, kind
	}
	switch {
	case isDot(name):
		return s.attr(dir), proto.OK
	case isDotDot(name):
		return s.attr(s.directory(dir).parent), proto.OK
	}
	entry, _ := s.findEntry(dir, name)
	if entry == 0 {
		return Attr{}, proto.NotFound
	}
	return s.attr(entryInode(s.arenaOf(dir).block(entry))), proto.OK
}

// Parent is the inode of "..": the root's is the root, a removed directory's is itself.
// Stale, NotDir.
func (s *State) Parent(ino proto.InodeID) (proto.InodeID, proto.Kind) {
	if ino.InSnapshot() {
		return s.snapshotParent(ino)
	}
	dir, kind := s.dirSlot(ino, &Cred{})
	if kind != proto.OK {
		return 0, kind
	}
	return s.inodeID(s.directory(dir).parent), proto.OK
}

// ReadDir calls fn for the entries behind a cookie (0: all) in the order of cookies
// until it answers false. Stale, NotDir. The entry of the cookie need not exist (L17).
func (s *State) ReadDir(ino proto.InodeID, cookie uint64, fn func(DirEntry) bool) proto.Kind {
	if ino.InSnapshot() {
		return s.snapshotReadDir(ino, cookie, fn)
	}
	dir, kind := s.dirSlot(ino, &Cred{})
	if kind != proto.OK {
		return kind
	}
	if cookie < 1<<63-1 {
		tr := s.entryTrie(dir)
		tr.walk(s.directory(dir).root, cookie+1, func(entry uint32) bool {
			e := tr.block(entry)
			return fn(DirEntry{Name: entryName(e), Inode: s.inodeID(entryInode(e)), Type: uint32(e[5]) << 12, Cookie: tr.key(entry)})
		})
	}
	return proto.OK
}
