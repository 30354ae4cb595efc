package proto

// ChunkToken lets one identity use one version of a chunk. The master issues it with a location and
// chunkservers check it. The zero value is no token.
//
//	0   1  ChunkRight
//	1   1  low byte of the key's generation
//	2  14  HMAC-SHA256, truncated; see internal/auth/chunktoken.go
type ChunkToken [16]byte

// ChunkRight is what a ChunkToken allows. The values are part of the protocol.
type ChunkRight uint8

// The rights.
const (
	RightRead  ChunkRight = 1 + iota // from any replica
	RightSync                        // down one chain
	RightWrite                       // down one chain; includes RightSync
)

// ChunkTokenOf converts a token from a message. A malformed one is no token.
func ChunkTokenOf(b []byte) ChunkToken {
	if len(b) != len(ChunkToken{}) {
		return ChunkToken{}
	}
	return ChunkToken(b)
}

// Right returns what the token claims to allow, or 0 for no token.
func (t ChunkToken) Right() ChunkRight { return ChunkRight(t[0]) }

// String keeps tokens out of logs.
func (ChunkToken) String() string { return "(token)" }
