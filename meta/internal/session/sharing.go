package session

import (
	"cmp"
	"fmt"
	"syscall"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// use is what a session does with an open inode now. The count of an open outlasts its descriptors,
// and its write permission outlasts the writable ones, so neither tells whether a file is
// write-shared. An open raises the use, and the client restates it in Hello and Returned. Those may
// cross an open, so nothing but the hint may depend on it.
type use uint8

const (
	unused use = iota
	reading
	writing
)

// useFor returns the use of an open with these flags.
func useFor(flags uint32) use {
	if flags&syscall.O_ACCMODE == syscall.O_RDONLY {
		return reading
	}
	return writing
}

func useOf(stated *pb.OpenCount) use {
	switch stated.GetUse() {
	case pb.OpenUse_USE_NONE:
		return unused
	case pb.OpenUse_USE_WRITE:
		return writing
	}
	return reading
}

// users counts the uses of an inode. A session's delegated open counts apart from its other opens.
type users struct{ all, writers int32 }

func (u *users) add(what use, n int32) {
	if what != unused {
		u.all += n
	}
	if what == writing {
		u.writers += n
	}
}

// moveUser needs mu.
func (t *Table) moveUser(ino proto.InodeID, from, to use) {
	u := t.users[ino]
	u.add(from, -1)
	if u.add(to, 1); u.all > 0 {
		t.users[ino] = u
	} else {
		delete(t.users, ino)
	}
}

// setUse ignores an inode that the session does not have open. It needs mu.
func (t *Table) setUse(s *Session, ino proto.InodeID, to use) {
	o, known := s.opens[ino]
	if !known {
		return
	}
	if !o.writable {
		to = min(to, reading)
	}
	t.moveUser(ino, o.use, to)
	o.use = to
	s.opens[ino] = o
}

// WriteShared reports whether another session than s, which may be nil, has the inode open for
// writing or, if s writes, has it open at all. It is a hint.
func (t *Table) WriteShared(s *Session, ino proto.InodeID, writes bool) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	others, used := t.users[ino]
	if used && s != nil {
		if others.add(s.opens[ino].use, -1); s.delegated[ino] {
			others.add(reading, -1)
		}
	}
	return others.writers > 0 || writes && others.all > 0
}

// Writing lists the inodes for which each session has a writable descriptor, as far as it has said.
func (t *Table) Writing() map[proto.SessionID][]proto.InodeID {
	t.mu.RLock()
	defer t.mu.RUnlock()
	files := map[proto.SessionID][]proto.InodeID{}
	for id, s := range t.byID {
		for ino, o := range s.opens {
			if o.use == writing {
				files[id] = append(files[id], ino)
			}
		}
	}
	return files
}

// WriterOf names a client that has a writable descriptor for an inode, as far as it has said, or
// returns "".
func (t *Table) WriterOf(ino proto.InodeID) string {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if t.users[ino].writers == 0 {
		return ""
	}
	for id, s := range t.byID {
		if s.opens[ino].use == writing {
			return cmp.Or(s.Client, fmt.Sprint("session ", id))
		}
	}
	return ""
}
