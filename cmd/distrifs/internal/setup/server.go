//go:build linux

package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/clusterdir"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/security"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/printable"
)

const settingsDir = "/etc/distrifs"

// server is one of the two packaged services.
type server struct {
	unit, file   string
	settings     map[string][]string
	listen, http string // the latter may be empty
	name         string // the value of DISTRIFS_ADVERTISE
	address      string // that name with its port
	running      bool
}

// get returns a setting by the name of its flag, or "".
func (s *server) get(name string) string {
	if values := s.settings[name]; len(values) > 0 {
		return values[len(values)-1]
	}
	return ""
}

// unlessSet returns the line for a setting that the file lacks, or none.
func (s *server) unlessSet(name, value string) []string {
	if s.get(name) != "" || value == "" {
		return nil
	}
	return []string{settingLine(name, value)}
}

func settingLine(name, value string) string {
	text, ok := cli.QuotePath(value)
	if !ok { // diskPath has refused such a disk
		text = printable.Word(value)
	}
	return "DISTRIFS_" + strings.ToUpper(name) + "=" + text
}

func (p *plan) masterDir() string { return cmp.Or(p.master.get("dir"), "/var/lib/distrifs/master") }

func (p *plan) readServers(ctx context.Context) (err error) {
	if address, err := cli.ParseAddress(p.advertise, 0); p.advertise != "" && (err != nil || !strings.HasSuffix(address, ":0")) {
		return cli.Usagef("--advertise %q: expected a host name or an IP address without a port; write an IPv6 address in brackets", p.advertise)
	}
	host, err := os.Hostname()
	if err != nil {
		return err
	}
	if p.master, err = p.readServer(ctx, "master", host, cli.MasterPort, cli.MasterHTTPPort); err != nil {
		return err
	}
	if name, _, err := net.SplitHostPort(p.master.address); err == nil {
		host = strings.TrimSuffix(net.JoinHostPort(name, ""), ":")
	}
	p.chunkd, err = p.readServer(ctx, "chunkd", host, cli.ChunkserverPort, cli.ChunkserverHTTPPort)
	return err
}

func (p *plan) readServer(ctx context.Context, kind, host string, port, httpPort int) (s *server, err error) {
	s = &server{unit: "distrifs-" + kind, file: settingsDir + "/" + kind + ".conf"}
	switch s.settings, err = cli.ReadSettings(s.file, "dir"); {
	case errors.Is(err, fs.ErrNotExist) && len(p.disks) == 0:
		return s, nil
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("%s is missing: a server needs the package distrifs", s.file)
	case err != nil:
		return nil, err
	case len(p.disks) > 0 && !hasSystemd():
		return nil, errors.New("systemd is not running, and the servers are its services; 'distrifs init' shows how to start them without it")
	}
	if err := s.findAddresses(p.advertise, host, port); err != nil {
		return nil, err
	}
	if http := s.get("http"); strings.ContainsAny(http, "0123456789") { // and not "off"
		s.http, _ = cli.ParseAddress(http, httpPort) // the server reports an invalid one
	}
	if err := s.awaitStartup(ctx); err != nil {
		return nil, err
	}
	s.running = s.isActive(ctx)
	return s, nil
}

// findAddresses takes the value of --advertise, and the defaults for what the settings leave open.
func (s *server) findAddresses(advertise, host string, port int) (err error) {
	if s.listen, err = cli.ParseAddress(cmp.Or(s.get("listen"), "0.0.0.0"), port); err != nil {
		return fmt.Errorf("%s: %w", s.file, err)
	}
	bound, portText, _ := net.SplitHostPort(s.listen)
	if bound != "" && !net.ParseIP(bound).IsUnspecified() { // the server advertises it by default
		host = strings.TrimSuffix(s.listen, ":"+portText)
	}
	if s.name = cmp.Or(s.get("advertise"), advertise, host); advertise != "" && advertise != s.name {
		return fmt.Errorf("--advertise %s: %s sets DISTRIFS_ADVERTISE=%s, which setup does not override", advertise, s.file, s.name)
	}
	port, _ = strconv.Atoi(portText)
	if s.address, err = cli.ParseAddress(s.name, port); err != nil {
		return fmt.Errorf("%s: %w", s.file, err)
	}
	return nil
}

// planMaster gets the host's first credentials, and starts its master if it is to have one.
func (p *plan) planMaster(context.Context) error {
	dir, others := p.credentialsDir(auth.RoleMaster), slices.DeleteFunc(slices.Clone(p.masters), func(a string) bool { return a == p.master.address })
	if p.hasMaster {
		if owned, err := ownedByService(p.masterDir()); err != nil {
			return err
		} else if !owned {
			return fmt.Errorf("the master's directory needs: %s", printable.Words("chown", "-R", serviceUser+":", p.masterDir()))
		}
		if p.cluster != "" && len(others) == 0 && !p.master.running && !p.ownMasterIsStopped() {
			return fmt.Errorf("the cluster's only master has the address %s already; pass another with --advertise", p.master.address)
		}
		// Settings come first, so that a second run finds the same name.
		lines := slices.Concat(p.master.unlessSet("advertise", p.master.name), p.master.unlessSet("listen", p.master.listen), p.master.unlessSet("dir", p.masterDir()))
		if !clusterdir.HasMetadata(p.masterDir()) {
			lines = append(lines, p.master.unlessSet("join", shortList(others...))...)
		}
		if err := p.addLines(p.master.file, lines...); err != nil {
			return err
		}
	}
	if p.cluster == "" {
		p.add("create a cluster in "+p.masterDir(), func(context.Context) error {
			_, err := auth.Found(auth.FoundOptions{MasterDir: dir, AdminDir: dir, Replace: true}) // an interruption may have left admin.pem
			return err
		})
	}
	var err error
	if p.token.Role == auth.RoleAdmin {
		err = p.addIdentity(auth.RoleAdmin)
	} else if p.role() == auth.RoleAdmin && !p.has(auth.RoleAdmin) {
		p.add("save "+auth.File(auth.SystemDir, auth.RoleAdmin), func(context.Context) error {
			admin, err := auth.Load(auth.File(dir, auth.RoleAdmin))
			if err != nil {
				return err
			}
			return security.CopyAdmin(dir, auth.SystemDir, admin.Peer.Cluster)
		})
	}
	if err != nil || !p.hasMaster {
		return err
	}
	if p.cluster != "" {
		err = p.addIdentity(auth.RoleMaster)
	}
	p.addStart(p.master)
	if len(others) == len(p.masters) {
		p.masters = append(others, p.master.address)
	}
	return err
}

func (p *plan) planChunkserver(context.Context) error {
	if err := p.addIdentity(auth.RoleChunkserver); err != nil {
		return err
	}
	s := p.chunkd
	lines := slices.Concat(s.unlessSet("advertise", s.name), s.unlessSet("listen", s.listen), s.unlessSet("master", shortList(p.masters...)))
	for _, dir := range p.disks {
		if err := p.planDisk(dir); err != nil {
			return err
		}
		if !slices.Contains(p.listedDisks(), dir) {
			lines = append(lines, settingLine("dir", dir))
		}
	}
	if err := p.addLines(s.file, lines...); err != nil {
		return err
	}
	if s.running {
		p.addCommand("systemctl", "reload", s.unit)
	}
	p.addStart(s, p.disks...)
	return nil
}
