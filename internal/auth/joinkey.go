package auth

import (
	"crypto/ed25519"
	"os"
	"path/filepath"
)

// PendingKeyFile holds the seed of a new key until its credentials are saved. A join may end without
// a reply after the master has logged the identity. The master recognizes the key, and gives a repeated
// join the same identity.
func PendingKeyFile(dir string, role Role) string {
	return filepath.Join(dir, ".joining-"+string(role))
}

// pendingKey returns the key of an unfinished join, or nil.
func pendingKey(dir string, role Role) ed25519.PrivateKey {
	seed, err := os.ReadFile(PendingKeyFile(dir, role))
	if err != nil || len(seed) != ed25519.SeedSize {
		return nil
	}
	key := ed25519.NewKeyFromSeed(seed)
	if saved, err := Load(File(dir, role)); err == nil && saved.key.Equal(key) {
		return nil // that join did finish
	}
	return key
}
