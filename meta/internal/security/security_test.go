package security

import (
	"bytes"
	"crypto/ed25519"
	"encoding/hex"
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func policyOf(t testing.TB, records ...state.KeyValue) (*Policy, error) {
	st := state.New()
	st.Apply(0, &state.Init{Cluster: proto.ClusterID{1}, ChunkSize: proto.MinChunkSize, Replicas: 1, MinReplicas: 1})
	st.Apply(0, &state.RaiseFeatureLevel{Level: proto.OldestLevel})
	if r := st.Apply(0, &state.PutRecords{Records: records}); r.Kind != proto.OK {
		t.Skip("the state refuses these records")
	}
	return parsePolicy(st.Records(), nil)
}

// golden returns the records in testdata: a key and a hexadecimal value on each line.
func golden(t testing.TB) (records []state.KeyValue) {
	text, err := os.ReadFile("testdata/records-1.txt")
	for line := range strings.Lines(string(text)) {
		fields := strings.Fields(line)
		value, _ := hex.DecodeString(fields[1])
		records = append(records, state.KeyValue{Key: fields[0], Value: value})
	}
	if err != nil {
		t.Fatal(err)
	}
	return records
}

func TestGoldenRecords(t *testing.T) {
	p, err := policyOf(t, golden(t)...)
	if err != nil {
		t.Fatal(err)
	}
	export, token := p.Export(7), p.tokens[tokenKey(hashOf(nil))]
	if p.Phase() != pb.SecurityPhase_PHASE_SECURE || p.trust.Version != 3 || p.trust.Cas[0].Secrets[0].Identity != 5 ||
		export.Path != "/a" || !export.ReadOnly || !export.RootSquash || export.Root != 11 || export.Volume != 2 ||
		fmt.Sprint(p.Node.Revoked) != "[9]" || !p.AnySquashed || token.Info.UsesLeft != 4 || !token.Revoked {
		t.Errorf("read %v, %v, %v", p.trust, p.identities, p.tokens)
	}
}

func TestAnUnreadableRecordAdmitsNobody(t *testing.T) {
	p, err := policyOf(t, append(golden(t), state.KeyValue{Key: identityPrefix + "bad", Value: []byte{0xff}})...)
	if err == nil || p.Phase() != pb.SecurityPhase_PHASE_SECURE || len(p.identities) > 0 {
		t.Errorf("%v: phase %v with %d identities", err, p.Phase(), len(p.identities))
	}
}

func TestAStolenCAKeyImpersonatesNobody(t *testing.T) {
	p, _ := policyOf(t, golden(t)...)
	genuine := auth.Peer{ID: 7, Name: "c", Role: auth.RoleClient, Key: make([]byte, ed25519.PublicKeySize)}
	if _, err := identify(p, true, genuine); err != nil {
		t.Fatal(err)
	}
	for name, forge := range map[string]func(*auth.Peer){
		"key":  func(p *auth.Peer) { p.Key = bytes.Repeat([]byte{1}, ed25519.PublicKeySize) },
		"role": func(p *auth.Peer) { p.Role = auth.RoleAdmin },
		"name": func(p *auth.Peer) { p.Name = "d" },
		"id":   func(p *auth.Peer) { p.ID++ },
	} {
		forged := genuine
		forge(&forged)
		if _, err := identify(p, true, forged); proto.KindOf(err) != proto.Unauthenticated {
			t.Errorf("another %s: %v", name, err)
		}
	}
	if _, err := identify(p, false, auth.Peer{ID: 99}); proto.KindOf(err) != proto.Unavailable {
		t.Errorf("a master whose state may be old: %v", err)
	}
}

func TestTablesAreBounded(t *testing.T) {
	now := time.Now()
	p := &Policy{tokens: map[string]*pb.TokenRecord{}, identities: map[uint64]*pb.IdentityRecord{}}
	for i := range MaxTokens {
		hash := hashOf(fmt.Append(nil, i))
		p.tokens[tokenKey(hash)] = &pb.TokenRecord{Hash: hash, Info: &pb.TokenInfo{UsesLeft: 1, Expires: now.Unix() + 3600}}
	}
	for i := range uint64(MaxIdentities) {
		p.identities[i] = &pb.IdentityRecord{Id: i}
	}
	p.identities[3].Revoked = now.Unix() // its certificate may still be valid
	var c change
	if p.roomForToken(&c) == nil || p.roomForIdentity(&c, now) == nil || len(c.Records) > 0 {
		t.Fatalf("full tables made room by %v", c.Records)
	}
	used := tokenKey(hashOf([]byte("5")))
	p.tokens[used].Info.UsesLeft = 0
	if p.roomForToken(&c) != nil || p.roomForIdentity(&c, now.Add(MaxLifetime+time.Hour)) != nil ||
		len(c.Records) != 2 || c.Records[0].Key != used || c.Records[1].Key != identityKey(p.identities[3]) {
		t.Errorf("made room by %v", c.Records)
	}
}

func TestInvalidTokenRequests(t *testing.T) {
	for want, req := range map[string]*pb.CreateTokenRequest{
		"unknown role":  {Role: "root"},
		"only a client": {Role: "admin", Export: &pb.Export{ReadOnly: true}},
		"absolute":      {Role: "client", Export: &pb.Export{Path: "a"}},
		`without ".."`:  {Role: "client", Export: &pb.Export{Path: "/a/.."}},
		"366 days":      {Role: "client", TtlSeconds: 1 << 63},
		"one use":       {Role: "client", Name: "a", Uses: 2},
		"invalid name":  {Role: "client", Name: "a\nb"},
	} {
		req.Secret = make([]byte, 16)
		if _, err := describeToken("admin", req); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: got %v, want %q", req, err, want)
		}
	}
}

func TestAuditFileRotates(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		f := &auditFile{fs: disk.OS, path: dir + "/" + AuditName}
		for _, record := range []string{"first\n", "second\n"} {
			fmt.Fprint(f, record)
			synctest.Wait()
		}
		if err := os.Truncate(f.path, auditLimit); err != nil {
			t.Fatal(err)
		}
		fmt.Fprint(f, "third\n")
		synctest.Wait()
		old, _ := os.ReadFile(f.path + ".1")
		if now, _ := os.ReadFile(f.path); string(now) != "third\n" || !bytes.HasPrefix(old, []byte("first\nsecond\n")) {
			t.Errorf("the log has %q, and its predecessor %.20q", now, old)
		}
	})
}

func FuzzRecords(f *testing.F) {
	for _, r := range golden(f) {
		f.Add(r.Key, r.Value)
	}
	f.Fuzz(func(t *testing.T, key string, value []byte) {
		p, err := policyOf(t, state.KeyValue{Key: key, Value: value})
		if err != nil && p.Phase() != pb.SecurityPhase_PHASE_SECURE {
			t.Errorf("%v left the cluster open", err)
		}
		for _, token := range p.tokens {
			spent(token, time.Now())
		}
	})
}
