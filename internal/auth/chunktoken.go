package auth

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"hash"
	"sync"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// ChunkAccess is what a chunk token stands for. Its MAC covers, little-endian:
//
//	u8 right, u64 identity, 16 bytes chunk, u64 version; unless it is to read: u32 head, hops;
//	if it is to write, and the fence is not 0: u32 fence, which is shorter than any hop
type ChunkAccess struct {
	Identity uint64
	Chunk    uuid.UUID
	Version  proto.Version
	Right    proto.ChunkRight
	Head     proto.NodeID
	Hops     []byte // the chain behind the head, see AppendHop
	Fence    proto.Fence
}

// AppendHop encodes a chain member as a data frame does.
func AppendHop(dst []byte, node proto.NodeID, address string) []byte {
	dst = binary.LittleEndian.AppendUint32(dst, uint32(node))
	return append(append(dst, byte(len(address))), address...)
}

// TokenKeys issues and verifies chunk tokens. It is safe for concurrent use.
type TokenKeys struct{ keys []*tokenKey }

type tokenKey struct {
	generation uint32
	macs       sync.Pool // of *mac
}

type mac struct {
	hash    hash.Hash
	scratch []byte
}

// NewTokenKeys takes keys in ascending order of generation. It issues tokens with the oldest, which
// every chunkserver has during a rotation.
func NewTokenKeys(keys []*pb.NodeSecurity_TokenKey) *TokenKeys {
	t := new(TokenKeys)
	for _, k := range keys {
		key := &tokenKey{generation: k.Generation}
		key.macs.New = func() any { return &mac{hash: hmac.New(sha256.New, k.Key)} }
		t.keys = append(t.keys, key)
	}
	return t
}

func (k *tokenKey) token(a *ChunkAccess) proto.ChunkToken {
	m := k.macs.Get().(*mac)
	defer k.macs.Put(m)
	le := binary.LittleEndian
	b := le.AppendUint64(append(m.scratch[:0], byte(a.Right)), a.Identity)
	b = le.AppendUint64(append(b, a.Chunk[:]...), uint64(a.Version))
	if a.Right != proto.RightRead {
		b = append(le.AppendUint32(b, uint32(a.Head)), a.Hops...)
	}
	if a.Right == proto.RightWrite && a.Fence != 0 {
		b = le.AppendUint32(b, uint32(a.Fence))
	}
	m.hash.Reset()
	m.hash.Write(b)
	m.scratch = m.hash.Sum(b[:0])
	token := proto.ChunkToken{byte(a.Right), byte(k.generation)}
	copy(token[2:], m.scratch)
	return token
}

// Issue returns the token for an access, or none if there is no key.
func (t *TokenKeys) Issue(a ChunkAccess) proto.ChunkToken {
	if t == nil || len(t.keys) == 0 {
		return proto.ChunkToken{}
	}
	return t.keys[0].token(&a)
}

// Verify reports whether a token allows an access.
func (t *TokenKeys) Verify(token proto.ChunkToken, a ChunkAccess) bool {
	if a.Right == proto.RightSync && token.Right() == proto.RightWrite {
		a.Right = proto.RightWrite
	}
	if t == nil {
		return false
	}
	for _, k := range t.keys {
		if byte(k.generation) == token[1] {
			want := k.token(&a)
			return hmac.Equal(want[:], token[:])
		}
	}
	return false
}
