package dualtls

import (
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func TestBothProtocolsOnOnePort(t *testing.T) {
	certificate := must(SelfSigned())
	l := Listen(must(net.Listen("tcp", "127.0.0.1:0")), certificate)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.TLS != nil) })}
	go server.Serve(l)
	defer server.Close()
	defer must(net.Dial("tcp", l.Addr().String())).Close() // a silent peer holds up nobody

	client := &http.Client{Timeout: firstByteTimeout / 2, Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	for scheme, want := range map[string]string{"http": "false", "https": "true"} {
		reply := must(client.Get(scheme + "://" + l.Addr().String()))
		if got := string(must(io.ReadAll(reply.Body))); got != want {
			t.Errorf("%s: the handler saw TLS: %s", scheme, got)
		}
		reply.Body.Close()
		if reply.TLS != nil && fmt.Sprintf("%X", sha256.Sum256(reply.TLS.PeerCertificates[0].Raw)) != strings.ReplaceAll(certificate.Fingerprint, ":", "") {
			t.Errorf("%s is not the certificate's fingerprint", certificate.Fingerprint)
		}
	}
}

func TestRenewedFilesAreReloaded(t *testing.T) {
	file := filepath.Join(t.TempDir(), "pair.pem")
	renew := func() []byte {
		pair := must(SelfSigned()).current
		text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Certificate[0]}),
			pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(pair.PrivateKey))})...)
		must(0, os.WriteFile(file, text, 0o600))
		return pair.Certificate[0]
	}
	synctest.Test(t, func(t *testing.T) {
		renew()
		c := must(Load(file, file))
		want := renew()
		for _, state := range []string{"renewed", "removed"} {
			time.Sleep(reloadEvery)
			if !bytes.Equal(must(c.get(nil)).Certificate[0], want) {
				t.Errorf("wrong certificate after the file was %s", state)
			}
			os.Remove(file)
		}
	})
}
