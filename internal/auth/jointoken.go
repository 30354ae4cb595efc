package auth

import (
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"encoding/hex"
	"hash/crc32"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/distrifs/distrifs/proto"
)

// JoinToken lets a machine get an identity. Its text, format 1, is
//
//	dfs1-ROLE-DATA
//
// DATA is lower-case base32 without padding of the fingerprint, the secret, and the big-endian
// CRC-32 of role, fingerprint and secret. The checksum tells a typing error from an unknown token.
type JoinToken struct {
	Role        Role
	Fingerprint [16]byte // of the CA, by which the machine recognizes the cluster
	Secret      [16]byte
}

// TokenPrefix begins every join token.
const TokenPrefix = "dfs1-"

var tokenEncoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// NewJoinToken returns a token with a new secret and no fingerprint yet.
func NewJoinToken(role Role) JoinToken { return JoinToken{Role: role, Secret: [16]byte(random(16))} }

// Text returns what the user pastes.
func (t JoinToken) Text() string {
	data := slices.Concat(t.Fingerprint[:], t.Secret[:])
	data = binary.BigEndian.AppendUint32(data, crc32.ChecksumIEEE(append([]byte(t.Role), data...)))
	return TokenPrefix + string(t.Role) + "-" + tokenEncoding.EncodeToString(data)
}

// String keeps the secret out of logs.
func (t JoinToken) String() string { return "(" + string(t.Role) + " token)" }

// ID names the token in lists and logs. It reveals nothing about the secret.
func (t JoinToken) ID() string {
	sum := sha256.Sum256(t.Secret[:])
	return hex.EncodeToString(sum[:6])
}

var tokenText = regexp.MustCompile(`(?i)` + TokenPrefix + `[a-z]+-[a-z0-9]{8,}`)

// HasToken reports whether text contains a join token, even a mistyped one.
func HasToken(text string) bool { return tokenText.MatchString(text) }

// RedactTokens removes join tokens from text, where a user may have pasted one by mistake.
func RedactTokens(text string) string { return tokenText.ReplaceAllString(text, "(a join token)") }

// ParseJoinToken ignores case, surrounding quotes, and white space anywhere, such as a line break
// from an e-mail. Its errors do not quote the text.
func ParseJoinToken(text string) (t JoinToken, err error) {
	text = strings.Trim(strings.Map(func(r rune) rune {
		if unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) { // Cf includes the byte order mark
			return -1
		}
		return unicode.ToLower(r)
	}, text), "\"'`“”‘’")
	rest, ok := strings.CutPrefix(text, TokenPrefix)
	if !ok {
		return t, proto.E(proto.Invalid, "", "", "this is not a join token: one begins with "+TokenPrefix+" and comes from 'distrifs token create'")
	}
	role, encoded, _ := strings.Cut(rest, "-")
	if data, _ := tokenEncoding.DecodeString(encoded); len(data) >= 32 {
		t = JoinToken{Role(role), [16]byte(data), [16]byte(data[16:])}
	}
	if t.Text() != text || !slices.Contains(Roles, t.Role) {
		return JoinToken{}, proto.E(proto.Invalid, "", "", "the token is mistyped or incomplete: its checksum does not match; copy it again")
	}
	return t, nil
}
