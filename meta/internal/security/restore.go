package security

import (
	"crypto/hmac"
	"fmt"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/internal/storedbackup"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// A restore adds these records, which a rekeying removes with all others:
//
//	restored    the byte 1: the identities are from a backup
//	unverified  the digest of a backup from a chunkserver, and then its MAC, until a term begins
//
// A chunkserver could add an administrator to the backup that it keeps, who would then be given the
// CA's key. The MAC prevents that. It is the first 16 bytes of an HMAC-SHA256 of the digest, under
// the keys of all CAs in the backup.
const (
	restoredKey   = "restored"
	unverifiedKey = "unverified"

	backupPurpose = "distrifs stored backups 1"
	backupMACSize = 16
)

// RestoreCommands returns what a restore does to the records. proof is the digest and the MAC of a
// backup from a chunkserver, and nil for any other.
//
// It forgets all join tokens. Any of them may have been used or revoked since the backup, and they
// could be used before a chunkserver has told the master so.
func RestoreCommands(records *state.Records, proof []byte) []state.Command {
	var c change
	if !HasTrust(records) {
		return nil
	}
	for key := range records.All() {
		if strings.HasPrefix(key, tokenPrefix) {
			c.delete(key)
		}
	}
	c.Records = append(c.Records, state.KeyValue{Key: restoredKey, Value: []byte{1}})
	if proof != nil {
		c.Records = append(c.Records, state.KeyValue{Key: unverifiedKey, Value: proof})
	}
	return []state.Command{&c.PutRecords}
}

// HasTrust reports whether the records are those of a cluster that is not open.
func HasTrust(records *state.Records) bool {
	for key := range records.All() {
		if key == trustKey {
			return true
		}
	}
	return false
}

// SealBackup returns the MAC of a backup that has the given records and digest, or nil if the
// cluster is open.
func (k *Keeper) SealBackup(records *state.Records, digest []byte) ([]byte, error) {
	p, err := parsePolicy(records, k.cfg.Source.Credentials())
	if err != nil || p.State == nil {
		return nil, err
	}
	return p.backupMAC(digest)
}

func (p *Policy) backupMAC(digest []byte) ([]byte, error) {
	if _, err := p.signer(); err != nil {
		return nil, err
	}
	return macOf(slices.Concat(p.keysFor(backupPurpose)...), digest)[:backupMACSize], nil
}

// isForged reports whether the state is from a chunkserver's backup that no master has written.
func (p *Policy) isForged() bool {
	if p.unverified == nil {
		return false
	}
	n := min(len(p.unverified), storedbackup.DigestSize)
	want, err := p.backupMAC(p.unverified[:n])
	return err != nil || !hmac.Equal(want, p.unverified[n:])
}

// CheckTrusted refuses to let a peer change identities while a restore is pending, because the peer
// may have been revoked after the backup. This master's own credentials are exempt: chunkservers
// may have to join again before they can report.
func (s *Service) CheckTrusted(peer *auth.Peer) error {
	p := s.keeper.Policy()
	if peer == nil || peer.ID == p.self || !p.restored || !s.cfg.Store.LastRestore().Pending {
		return nil
	}
	return proto.E(proto.Unavailable, "", "", fmt.Sprintf("the restored master has yet to learn from the chunkservers who was revoked; "+
		"wait until it serves, or use --credentials %s on its host", printable.Word(s.keeper.cfg.Source.Credentials().Path)))
}
