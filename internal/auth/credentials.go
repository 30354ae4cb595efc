package auth

import (
	"bytes"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/ownmount"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A credentials file, format 1, is named ROLE.pem and consists of these PEM blocks, so that other
// TLS libraries can use it as both certificate and key:
//
//	DISTRIFS CREDENTIALS  empty, with the headers Format and Trust-Version
//	PRIVATE KEY           Ed25519, in PKCS #8
//	CERTIFICATE           the leaf, then one for each CA of its lineage
//	DISTRIFS CA           one for each trusted CA: its self-signed certificate
//	DISTRIFS FOUNDING     optional: a pb.Founding that the master has yet to log
const (
	credentialsFormat = "1"
	maxCredentials    = 64 << 10

	blockHeader      = "DISTRIFS CREDENTIALS"
	blockKey         = "PRIVATE KEY"
	blockCertificate = "CERTIFICATE"
	blockCA          = "DISTRIFS CA"
	blockFounding    = "DISTRIFS FOUNDING"
)

// Credentials are an identity's key, its certificate and the CAs that it trusts. They are
// immutable.
type Credentials struct {
	Peer     Peer
	Path     string
	Founding *pb.Founding // nil unless a master has yet to log it

	key         ed25519.PrivateKey
	certificate *pb.Certificate
	roots       *x509.CertPool
}

// File returns the path of a role's credentials in a directory.
func File(dir string, role Role) string { return filepath.Join(dir, string(role)+".pem") }

// newCredentials checks that a certificate is for the key, and is signed by a CA that it lists.
func newCredentials(path string, key ed25519.PrivateKey, certificate *pb.Certificate) (*Credentials, error) {
	c := &Credentials{Path: path, key: key, certificate: certificate, roots: x509.NewCertPool()}
	chain, chainErr := x509.ParseCertificates(bytes.Join(certificate.GetChain(), nil))
	trusted, trustedErr := x509.ParseCertificates(bytes.Join(certificate.GetTrusted(), nil))
	if err := errors.Join(chainErr, trustedErr); err != nil {
		return nil, err
	}
	for _, ca := range trusted {
		c.roots.AddCert(ca)
	}
	if !signedBy(chain, c.roots) {
		return nil, errors.New("the certificate is missing or not signed by its CA")
	}
	var err error
	if c.Peer, err = peerOf(chain[0]); err != nil {
		return nil, err
	}
	if !c.Peer.Key.Equal(key.Public()) {
		return nil, errors.New("the certificate is for another key")
	}
	return c, nil
}

func (c *Credentials) tls() *tls.Certificate {
	return &tls.Certificate{Certificate: c.certificate.Chain, PrivateKey: c.key}
}

func (c *Credentials) encode() ([]byte, error) {
	key, err := x509.MarshalPKCS8PrivateKey(c.key)
	if err != nil {
		return nil, err
	}
	text := pem.EncodeToMemory(&pem.Block{Type: blockHeader, Headers: map[string]string{
		"Format": credentialsFormat, "Trust-Version": fmt.Sprint(c.certificate.TrustVersion),
	}})
	add := func(kind string, contents ...[]byte) {
		for _, content := range contents {
			text = append(text, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: content})...)
		}
	}
	add(blockKey, key)
	add(blockCertificate, c.certificate.Chain...)
	add(blockCA, c.certificate.Trusted...)
	if c.Founding != nil {
		founding, err := protobuf.Marshal(c.Founding)
		if err != nil {
			return nil, err
		}
		add(blockFounding, founding)
	}
	return text, nil
}

func decodeCredentials(path string, text []byte) (*Credentials, error) {
	header, text := pem.Decode(bytes.TrimPrefix(text, []byte("\ufeff")))
	if header == nil || header.Type != blockHeader {
		return nil, errors.New("it is not a credentials file of DistriFS")
	}
	if format := header.Headers["Format"]; format != credentialsFormat {
		return nil, fmt.Errorf("it has the unknown format %.20q", format)
	}
	var key ed25519.PrivateKey
	var founding *pb.Founding
	version, err := strconv.ParseUint(header.Headers["Trust-Version"], 10, 64)
	certificate := &pb.Certificate{TrustVersion: version}
	for block, text := pem.Decode(text); block != nil && err == nil; block, text = pem.Decode(text) {
		switch block.Type {
		case blockKey:
			parsed, _ := x509.ParsePKCS8PrivateKey(block.Bytes) // its error may quote the key
			key, _ = parsed.(ed25519.PrivateKey)
		case blockCertificate:
			certificate.Chain = append(certificate.Chain, block.Bytes)
		case blockCA:
			certificate.Trusted = append(certificate.Trusted, block.Bytes)
		case blockFounding:
			founding = new(pb.Founding)
			err = protobuf.Unmarshal(block.Bytes, founding)
		}
	}
	if err != nil {
		return nil, err
	}
	if key == nil {
		return nil, errors.New("it has no valid private key")
	}
	c, err := newCredentials(path, key, certificate)
	if err == nil {
		c.Founding = founding
	}
	return c, err
}

// Load reads a credentials file. It passes on the errors of opening it; any other is Damaged.
func Load(path string) (*Credentials, error) {
	if err := ownmount.Check("read credentials", path); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // not to hang on a FIFO
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var c *Credentials
	text, err := io.ReadAll(io.LimitReader(f, maxCredentials))
	if err == nil {
		c, err = decodeCredentials(path, text)
	}
	if err != nil {
		return nil, proto.E(proto.Damaged, "read credentials", path, err.Error()+"; replace it with 'distrifs join --force'")
	}
	return c, nil
}

// createTemp makes a private file in dir, and dir if necessary.
func createTemp(dir string) (*os.File, error) {
	dir = filepath.Clean(dir)
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return nil, err
	}
	if err := os.Mkdir(dir, 0o700); err == nil {
		inheritOwner(dir)
	} else if !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	f, err := os.CreateTemp(dir, ".new-*")
	if err == nil {
		inheritOwner(f.Name())
	}
	return f, err
}

// inheritOwner lets root join on behalf of a server's user, by giving what it creates to the owner of
// the directory.
func inheritOwner(path string) {
	if info, err := os.Stat(filepath.Dir(path)); err == nil && os.Geteuid() == 0 {
		owner := info.Sys().(*syscall.Stat_t)
		_ = os.Lchown(path, int(owner.Uid), int(owner.Gid)) // else it stays root's, which is safe
	}
}

// checkWritable fails if credentials could not be saved in dir.
func checkWritable(dir string) error {
	f, err := createTemp(dir)
	if err == nil {
		_, err = f.Write(make([]byte, 4096))
		err = errors.Join(err, f.Close(), os.Remove(f.Name()))
	}
	if err != nil {
		return fmt.Errorf("cannot save credentials in %s: %w", dir, err)
	}
	return nil
}

// save replaces the file atomically. Several processes may do so at once.
func (c *Credentials) save() error {
	text, err := c.encode()
	if err != nil {
		return err
	}
	return savePrivate(c.Path, text)
}

func savePrivate(path string, text []byte) error {
	f, err := createTemp(filepath.Dir(path))
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	if err = errors.Join(err, f.Sync(), f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
