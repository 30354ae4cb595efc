package listing

import (
	"errors"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Entry is an entry of a directory.
type Entry struct {
	Name   []byte
	Inode  uint64
	Type   uint32 // S_IFMT bits of the mode
	Cookie uint64

	Attr  *pb.Attr // nil: it is not told
	First First
}

// First is where the first chunk of a file is.
type First struct {
	Chunk, Version uint64 // 0: there is none, or that is not told
	Shared         bool
	Chain          uint32           // place in ReadDirReply.chains
	Token          proto.ChunkToken // to read the chunk; see SetTokens
}

// Add puts an entry behind the others. Attributes are told in all or, but for what is untold, in none: see
// Entries.attrs.
func Add(to *pb.Entries, e *Entry) {
	i := int(to.Count)
	to.Count++
	to.Names = append(to.Names, e.Name...)
	put(&to.NameBytes, i, uint32(len(e.Name)))
	put(&to.Inodes, i, e.Inode)
	put(&to.Types, i, e.Type)
	put(&to.Cookies, i, e.Cookie)
	if !to.Attrs {
		return
	}
	if e.Attr == nil {
		to.Untold = append(to.Untold, uint32(i))
		return
	}
	a := e.Attr
	put(&to.Modes, i, a.Mode)
	put(&to.Nlinks, i, a.Nlink)
	put(&to.Uids, i, a.Uid)
	put(&to.Gids, i, a.Gid)
	put(&to.Rdevs, i, a.Rdev)
	put(&to.Sizes, i, a.Size)
	put(&to.Blocks, i, a.Blocks)
	put(&to.AtimeSecs, i, a.AtimeSec)
	put(&to.AtimeNsecs, i, a.AtimeNsec)
	put(&to.MtimeSecs, i, a.MtimeSec)
	put(&to.MtimeNsecs, i, a.MtimeNsec)
	put(&to.CtimeSecs, i, a.CtimeSec)
	put(&to.CtimeNsecs, i, a.CtimeNsec)
	put(&to.BtimeSecs, i, a.BtimeSec)
	put(&to.BtimeNsecs, i, a.BtimeNsec)
	put(&to.Changes, i, a.Change)
	put(&to.Plains, i, a.Plain)
	put(&to.Volumes, i, a.Volume)
	put(&to.Policies, i, a.Policy)
	put(&to.UsedBlocks, i, a.UsedBlocks)
	put(&to.Flags, i, a.Flags)
	put(&to.Revived, i, a.Revived)
	put(&to.LiveGenerations, i, a.LiveGeneration)
	put(&to.LiveGones, i, a.LiveGone)
	put(&to.Chunks, i, e.First.Chunk)
	put(&to.Versions, i, e.First.Version)
	put(&to.Shared, i, e.First.Shared)
	put(&to.Chains, i, e.First.Chain)
}

// Inode gives that of entry i.
func Inode(of *pb.Entries, i int) uint64 { return at(of.Inodes, i) }

// Type gives that of entry i.
func Type(of *pb.Entries, i int) uint32 { return at(of.Types, i) }

// Withhold has the entries go without attributes of which tell says so. It is asked about all, with whether there
// are any.
func Withhold(of *pb.Entries, tell func(inode uint64, known bool) bool) {
	if of.GetCount() == 0 {
		return
	}
	unknown := of.Untold
	of.Untold = nil
	for i := range int(of.Count) {
		known := of.Attrs
		if len(unknown) > 0 && unknown[0] == uint32(i) {
			known, unknown = false, unknown[1:]
		}
		if !tell(Inode(of, i), known) && of.Attrs {
			of.Untold = append(of.Untold, uint32(i))
		}
	}
}

const tokenBytes = len(proto.ChunkToken{})

// SetTokens gives a token to each entry whose first chunk is told. Add does not store tokens,
// because Withhold may still take an entry's attributes away.
func SetTokens(of *pb.Entries, issue func(*Entry) proto.ChunkToken) {
	r, err := Read(of)
	if err != nil || len(of.GetChunks()) == 0 {
		return
	}
	tokens := make([]byte, 0, r.Len()*tokenBytes)
	for e := new(Entry); r.Next(e); {
		var token proto.ChunkToken
		if e.First.Chunk != 0 {
			token = issue(e)
		}
		tokens = append(tokens, token[:]...)
	}
	of.ReadTokens = tokens
}

// maxCount is of entries in an answer.
const maxCount = 1 << 16

var errMalformed = errors.New("malformed listing: inconsistent columns")

// Reader takes entries out, one by one.
type Reader struct {
	from   *pb.Entries
	next   int
	names  []byte
	untold []uint32
	attr   pb.Attr
}

// Read begins to read entries; with an error if they are malformed.
func Read(from *pb.Entries) (*Reader, error) {
	if from.GetCount() > maxCount {
		return nil, errMalformed
	}
	left := len(from.GetNames())
	for i := range int(from.GetCount()) {
		if left -= int(at(from.NameBytes, i)); left < 0 {
			return nil, errMalformed
		}
	}
	if left != 0 || !ascending(from.GetUntold()) {
		return nil, errMalformed
	}
	return &Reader{from: from, names: from.GetNames(), untold: from.GetUntold()}, nil
}

func ascending(list []uint32) bool {
	for i := 1; i < len(list); i++ {
		if list[i] <= list[i-1] {
			return false
		}
	}
	return true
}

// Len is how many there are.
func (r *Reader) Len() int { return int(r.from.GetCount()) }

// Next reads the next entry into e; false: there is none. Name and Attr are valid until the next call.
func (r *Reader) Next(e *Entry) bool {
	if r.next >= r.Len() {
		return false
	}
	i, from := r.next, r.from
	r.next++
	n := at(from.NameBytes, i)
	*e = Entry{Name: r.names[:n:n], Inode: at(from.Inodes, i), Type: at(from.Types, i), Cookie: at(from.Cookies, i)}
	r.names = r.names[n:]
	if !from.Attrs {
		return true
	}
	if len(r.untold) > 0 && r.untold[0] == uint32(i) {
		r.untold = r.untold[1:]
		return true
	}
	a := &r.attr
	a.Inode, a.Mode, a.Nlink = e.Inode, at(from.Modes, i), at(from.Nlinks, i)
	a.Uid, a.Gid, a.Rdev = at(from.Uids, i), at(from.Gids, i), at(from.Rdevs, i)
	a.Size, a.Blocks = at(from.Sizes, i), at(from.Blocks, i)
	a.AtimeSec, a.AtimeNsec = at(from.AtimeSecs, i), at(from.AtimeNsecs, i)
	a.MtimeSec, a.MtimeNsec = at(from.MtimeSecs, i), at(from.MtimeNsecs, i)
	a.CtimeSec, a.CtimeNsec = at(from.CtimeSecs, i), at(from.CtimeNsecs, i)
	a.BtimeSec, a.BtimeNsec = at(from.BtimeSecs, i), at(from.BtimeNsecs, i)
	a.Change, a.Plain = at(from.Changes, i), at(from.Plains, i)
	a.Policy = at(from.Policies, i)
	a.Volume, a.UsedBlocks = at(from.Volumes, i), at(from.UsedBlocks, i)
	a.Flags, a.Revived = at(from.Flags, i), at(from.Revived, i)
	a.LiveGeneration, a.LiveGone = at(from.LiveGenerations, i), at(from.LiveGones, i)
	e.Attr = a
	e.First = First{Chunk: at(from.Chunks, i), Version: at(from.Versions, i), Shared: at(from.Shared, i), Chain: at(from.Chains, i)}
	if end := (i + 1) * tokenBytes; end <= len(from.ReadTokens) {
		e.First.Token = proto.ChunkToken(from.ReadTokens[end-tokenBytes : end])
	}
	return true
}

// at reads value i of a column.
func at[T any](column []T, i int) (v T) {
	if n := len(column); i < n {
		v = column[i]
	} else if n > 0 {
		v = column[n-1]
	}
	return v
}

// put writes value i of a column, none of which is there from i on.
func put[T comparable](column *[]T, i int, v T) {
	last := at(*column, i)
	if v == last {
		return
	}
	for len(*column) < i {
		*column = append(*column, last)
	}
	*column = append(*column, v)
}
