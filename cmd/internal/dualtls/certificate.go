package dualtls

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"strings"
	"sync"
	"time"
)

// reloadEvery is how soon renewed files take effect.
const reloadEvery = time.Minute

// Certificate is what a listener presents.
type Certificate struct {
	// Fingerprint is the SHA-256 of a self-signed certificate, as browsers show it; otherwise empty.
	Fingerprint string

	certFile, keyFile string

	mu      sync.Mutex
	current *tls.Certificate
	loaded  time.Time
}

// Load reads a certificate and its key from PEM files, and again when they have been renewed.
func Load(certFile, keyFile string) (*Certificate, error) {
	pair, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		return nil, err
	}
	return &Certificate{certFile: certFile, keyFile: keyFile, current: &pair, loaded: time.Now()}, nil
}

// SelfSigned makes a certificate that lives in memory only. It uses ECDSA, because browsers accept
// no Ed25519, and the longest validity that all of them allow.
func SelfSigned() (*Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "DistriFS master"}, DNSNames: []string{"distrifs-master.invalid"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(0, 0, 820),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	return &Certificate{
		Fingerprint: strings.ReplaceAll(fmt.Sprintf("% X", sha256.Sum256(der)), " ", ":"),
		current:     &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key},
	}, nil
}

// get keeps the old certificate while the files are unusable, as in the middle of a renewal.
func (c *Certificate) get(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.certFile != "" && time.Since(c.loaded) >= reloadEvery {
		if pair, err := tls.LoadX509KeyPair(c.certFile, c.keyFile); err == nil {
			c.current = &pair
		}
		c.loaded = time.Now()
	}
	return c.current, nil
}
