package main

import (
	"fmt"
	"log/slog"
	"net/http"

	"github.com/spf13/pflag"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/cmd/internal/dualtls"
	"github.com/distrifs/distrifs/cmd/internal/monitor"
	"github.com/distrifs/distrifs/meta"
)

// webServer is the master's HTTP port, which also speaks TLS for the web page.
type webServer struct {
	certFile, keyFile    string
	address, fingerprint string // set by start
}

func (w *webServer) declare(flags *pflag.FlagSet) {
	flags.Lookup("http").Usage = "serve the web page, and " + flags.Lookup("http").Usage[len("serve "):]
	flags.StringVar(&w.certFile, "http-cert", "", "PEM `file` with the certificate for https on the --http port (default: a self-signed one)")
	flags.StringVar(&w.keyFile, "http-key", "", "PEM `file` with the key of --http-cert")
	cli.MarkSettings(flags, "http-cert", "http-key")
}

// start returns nil without --http.
func (w *webServer) start(flags *monitor.Flags, log *slog.Logger) (*monitor.Server, error) {
	certificate, err := w.certificate()
	if err != nil {
		return nil, err
	}
	listener, err := flags.Listen()
	if err == nil && listener == nil && w.certFile != "" {
		err = cli.Usagef("--http-cert needs --http")
	}
	if listener == nil {
		return nil, err
	}
	w.address, w.fingerprint = listener.Addr().String(), certificate.Fingerprint
	return flags.Serve(dualtls.Listen(listener, certificate), log), nil
}

func (w *webServer) certificate() (*dualtls.Certificate, error) {
	switch {
	case w.certFile == "" && w.keyFile == "":
		return dualtls.SelfSigned()
	case w.certFile == "" || w.keyFile == "":
		return nil, cli.Usagef("give both --http-cert and --http-key, or neither")
	}
	certificate, err := dualtls.Load(w.certFile, w.keyFile)
	if err != nil {
		return nil, fmt.Errorf("load --http-cert %q and --http-key %q: %w", w.certFile, w.keyFile, err)
	}
	return certificate, nil
}

func (w *webServer) page(master *meta.Master) http.Handler {
	if w.address == "" {
		return nil
	}
	return master.WebPage(w.address, w.fingerprint)
}
