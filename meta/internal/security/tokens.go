package security

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// MaxTokens bounds the token records. Spent ones stay until their room is needed, so that a
	// second use can be told why it fails.
	MaxTokens  = 4096
	maxUses    = 10_000
	defaultTTL = time.Hour
	maxTTL     = 366 * 24 * time.Hour
	maxPath    = 4096
)

func hashOf(secret []byte) []byte {
	sum := sha256.Sum256(secret)
	return sum[:]
}

// spent says why a token cannot be used any more, or returns "".
func spent(t *pb.TokenRecord, now time.Time) string {
	switch {
	case t.Revoked:
		return "was revoked"
	case t.Info.GetUsesLeft() == 0:
		return fmt.Sprintf("was already used, by %q", t.UsedBy)
	case now.Unix() > t.Info.Expires:
		return "expired on " + timeText(t.Info.Expires)
	}
	return ""
}

// CreateToken logs a token. by is the caller's identity.
func (s *Service) CreateToken(ctx context.Context, by string, req *pb.CreateTokenRequest) (*pb.TokenInfo, error) {
	info, err := describeToken(by, req)
	if err == nil {
		err = s.checkTurn(ctx, auth.Role(req.Role))
	}
	if err == nil && info.Name != "" && s.keeper.Policy().named(info.Name) != nil {
		err = nameTaken(info.Name)
	}
	if err == nil && info.Export != nil {
		var root proto.InodeID
		root, info.Export.Volume, err = s.cfg.Export(ctx, printable.Raw(info.Export.Path))
		info.Export.Root = uint64(root)
	}
	if err != nil {
		return nil, err
	}
	hash := hashOf(req.Secret)
	info.Id, info.Expires = auth.JoinToken{Secret: [16]byte(req.Secret)}.ID(), time.Now().Unix()+int64(cmp.Or(req.TtlSeconds, uint64(defaultTTL.Seconds())))
	var ca *auth.Authority
	_, err = s.update(ctx, func(p *Policy, c *change) (err error) {
		if ca, err = p.signer(); err != nil || p.tokens[tokenKey(hash)] != nil {
			return err
		}
		c.put(tokenKey(hash), &pb.TokenRecord{Hash: hash, Info: info})
		return p.roomForToken(c)
	})
	if err != nil {
		return nil, err
	}
	fingerprint := ca.Fingerprint()
	info.CaFingerprint = fingerprint[:]
	return info, nil
}

// describeToken checks a request.
func describeToken(by string, req *pb.CreateTokenRequest) (*pb.TokenInfo, error) {
	role, err := auth.ParseRole(req.Role)
	if err == nil && req.Name != "" {
		err = auth.CheckName(req.Name)
	}
	dir := cmp.Or(req.Export.GetPath(), "/")
	info := &pb.TokenInfo{Role: req.Role, UsesLeft: max(req.Uses, 1), Name: req.Name, CreatedBy: by}
	if e := req.Export; path.Clean(dir) != "/" || e.GetReadOnly() || e.GetRootSquash() || e.GetManage() {
		info.Export = &pb.Export{Path: path.Clean(dir), ReadOnly: e.ReadOnly, RootSquash: e.RootSquash, Manage: e.Manage}
	}
	switch {
	case err != nil:
		return nil, err
	case len(req.Secret) != len(auth.JoinToken{}.Secret):
		return nil, refusal(proto.Malformed, "the secret must have 16 bytes")
	case info.Export != nil && role != auth.RoleClient:
		return nil, refusal(proto.Invalid, "only a client can be limited to an export, read-only or root-squashed")
	case req.Export.GetManage() && req.Export.ReadOnly:
		return nil, refusal(proto.Invalid, "a read-only client cannot manage volumes")
	case !path.IsAbs(dir) || len(dir) > maxPath || strings.Contains(dir+"/", "/../"):
		return nil, refusal(proto.Invalid, `the export must be an absolute path in the cluster, without ".."`)
	case req.TtlSeconds > uint64(maxTTL.Seconds()):
		return nil, refusal(proto.Invalid, "a token lasts at most 366 days")
	case req.Uses > maxUses:
		return nil, refusal(proto.Invalid, "a token has at most %d uses", maxUses)
	case req.Name != "" && req.Uses > 1:
		return nil, refusal(proto.Invalid, "a token with a name has one use")
	}
	return info, nil
}

func (p *Policy) roomForToken(c *change) error {
	if len(p.tokens) < MaxTokens {
		return nil
	}
	now := time.Now()
	old := slices.DeleteFunc(slices.Collect(maps.Values(p.tokens)), func(t *pb.TokenRecord) bool { return spent(t, now) == "" })
	if len(old) == 0 {
		return refusal(proto.NoSpace, "there are %d unused tokens; revoke some", MaxTokens)
	}
	c.delete(tokenKey(slices.MinFunc(old, func(a, b *pb.TokenRecord) int { return cmp.Compare(a.Info.GetExpires(), b.Info.GetExpires()) }).Hash))
	return nil
}

// ListTokens returns the usable tokens, the first to expire first.
func (s *Service) ListTokens() *pb.ListTokensReply {
	reply, now := new(pb.ListTokensReply), time.Now()
	for _, t := range s.keeper.Policy().tokens {
		if spent(t, now) == "" {
			reply.Tokens = append(reply.Tokens, t.Info)
		}
	}
	slices.SortFunc(reply.Tokens, func(a, b *pb.TokenInfo) int {
		return cmp.Or(cmp.Compare(a.Expires, b.Expires), cmp.Compare(a.Id, b.Id))
	})
	return reply
}

// RevokeToken makes a token unusable. Identities that it has created stay.
func (s *Service) RevokeToken(ctx context.Context, id string) (*pb.RevokeReply, error) {
	reply := new(pb.RevokeReply)
	_, err := s.update(ctx, func(p *Policy, c *change) error {
		p.revokeTokens(c, func(t *pb.TokenRecord) bool {
			if t.Info.GetId() == id {
				reply.Role = t.Info.GetRole()
			}
			return t.Info.GetId() == id
		})
		if reply.Role == "" {
			return refusal(proto.NotFound, "there is no token with this id; see 'distrifs token list'")
		}
		return nil
	})
	return reply, err
}

func (p *Policy) revokeTokens(c *change, match func(*pb.TokenRecord) bool) {
	now := time.Now()
	for key, t := range p.tokens {
		if match(t) && spent(t, now) == "" {
			t = protobuf.CloneOf(t)
			t.Revoked = true
			c.put(key, t)
		}
	}
}

// Exporter names an identity or a join token that is limited to a volume, or returns "".
func (s *Service) Exporter(volume uint32) string {
	p := s.keeper.Policy()
	for _, id := range slices.Sorted(maps.Keys(p.identities)) {
		if record := p.identities[id]; record.Revoked == 0 && record.Export.GetVolume() == volume {
			return fmt.Sprintf("the identity %q", record.Name)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(p.tokens)) {
		if token := p.tokens[key]; spent(token, time.Now()) == "" && token.Info.GetExport().GetVolume() == volume {
			return "the join token " + token.Info.Id
		}
	}
	return ""
}
