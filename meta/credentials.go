package meta

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/membership"
	"github.com/distrifs/distrifs/meta/internal/security"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/wal"
	"github.com/distrifs/distrifs/proto"
)

// credentialsSearch returns where the master looks for credentials. It creates its own in the first.
func (c *Config) credentialsSearch() []string {
	if c.FS != disk.OS { // credentials are always real files
		return c.CredentialsSearch
	}
	return slices.Concat([]string{filepath.Join(c.absoluteDir(), wal.CredentialsName)}, c.CredentialsSearch)
}

func (c *Config) absoluteDir() string {
	if dir, err := filepath.Abs(c.Dir); err == nil {
		return dir
	}
	return c.Dir
}

func loadCredentials(cfg *Config) (*auth.Source, error) {
	return auth.Open(auth.Options{Dir: cfg.Credentials, Search: cfg.credentialsSearch(), Roles: []auth.Role{auth.RoleMaster}, Log: cfg.Logger})
}

// openCredentials loads the master's credentials, and checks that they allow what an empty directory
// is about to become.
func openCredentials(cfg *Config) (*auth.Source, error) {
	if cfg.Secure && cfg.Credentials == auth.None {
		return nil, proto.E(proto.Invalid, "start master", cfg.Dir, "--credentials none is for an open cluster, which also needs "+openSetting)
	}
	source, err := loadCredentials(cfg)
	if err != nil || wal.CheckEmpty(cfg.FS, cfg.Dir) != nil {
		return source, err
	}
	switch own := source.Credentials(); {
	case cfg.Join == "":
		_, err = newClusterID(source, cfg.Dir)
	case own == nil && cfg.Secure:
		err = proto.E(proto.Invalid, "join", cfg.Join, fmt.Sprintf(
			"this master has no credentials; get them with 'distrifs join --credentials %s', or for an open cluster start with %s",
			printable.Word(cfg.credentialsSearch()[0]), openSetting))
	case own != nil && own.Founding != nil:
		err = proto.E(proto.Invalid, "join", cfg.Join, own.Path+" is from 'distrifs init', which makes a new cluster; to add a master, use 'distrifs join'")
	}
	return source, err
}

const openSetting = "--secure=false or DISTRIFS_SECURE=false"

// createCredentials does what 'distrifs init' does, for a new cluster that must be secure. The open
// store locks the directory, so any credentials that it replaces are from an interrupted start.
func (m *Master) createCredentials() (err error) {
	if !m.cfg.Secure || m.source.Credentials() != nil {
		return nil
	}
	dir := m.cfg.credentialsSearch()[0]
	if _, err := auth.Found(auth.FoundOptions{MasterDir: dir, AdminDir: dir, Replace: true}); err != nil {
		return err
	}
	m.cfg.Logger.Info("created a secure cluster; each chunkserver and client needs a token from 'distrifs token create --credentials " + printable.Word(dir) +
		" --role ROLE', and 'distrifs join'; for an open cluster, start on a new directory with " + openSetting)
	m.source, err = loadCredentials(&m.cfg)
	return err
}

// newClusterID returns the id in a founder's credentials, or zero for an open cluster.
func newClusterID(source *auth.Source, dir string) (proto.ClusterID, error) {
	switch own := source.Credentials(); {
	case own == nil:
		return proto.ClusterID{}, nil
	case own.Founding == nil || own.Peer.Converting:
		return proto.ClusterID{}, proto.E(proto.Invalid, "start master", dir, fmt.Sprintf(
			"it is empty, but %s is for the existing cluster %v; check that the disk is mounted, or start with --join", own.Path, own.Peer.Cluster))
	default:
		return own.Peer.Cluster, nil
	}
}

// startSecurity needs the cluster's id, and comes before the first term.
func (m *Master) startSecurity() error {
	file, stopAudit := security.NewAuditLog(m.cfg.FS, m.cfg.Dir, m.cfg.Logger)
	m.audit = auth.NewAudit(slog.New(slog.NewMultiHandler(file.Handler(), event.Audit(m.cfg.Logger.Handler()))))
	m.security = security.NewKeeper(security.KeeperConfig{
		Store: m.store, Cluster: m.cluster, Source: m.source, Audit: m.audit, Lifetime: m.cfg.CertificateLifetime,
		Log: m.cfg.Logger, Dial: m.cfg.Dial, Leads: m.leads, Others: m.otherMasters, Contacts: m.contacts,
		MaxConnections: m.cfg.MaxConnections,
	})
	if err := m.security.CheckStart(m.cfg.Dir, len(m.node.View().Members) == 1); err != nil {
		return err
	}
	if m.source.Credentials() == nil {
		if m.cfg.Secure {
			return proto.E(proto.Invalid, "start master", m.cfg.Dir, "the cluster is open to anyone who can reach it; its data is kept: start with "+
				openSetting+", and then run 'distrifs secure' to make that setting unnecessary")
		}
		m.cfg.Logger.WarnContext(event.Says("master {self} asks nobody for credentials"),
			"this cluster is OPEN: anyone who can reach its ports can read and change everything; 'distrifs secure' converts it")
	}
	m.tasks.Go(func(ctx context.Context) { <-ctx.Done(); stopAudit() })
	return nil
}

func (m *Master) leads() bool {
	t, _ := m.currentTerm()
	return t != nil && t.store.Leadership().Confirm()
}

func (m *Master) otherMasters() []string {
	view := m.node.View()
	return slices.DeleteFunc(membership.Addresses(view), func(address string) bool { return address == view.Find(view.Self).Address })
}

func (m *Master) contacts() (addresses []string) {
	for _, link := range m.node.Links() {
		addresses = append(addresses, link.Address)
	}
	slices.Sort(addresses)
	return addresses
}

func (t *term) buildSecurity(cfg *Config, keeper *security.Keeper) {
	t.security = security.New(security.Config{
		Keeper: keeper, Store: t.store, Dir: cfg.absoluteDir(), Credentials: append(cfg.credentialsSearch(), auth.None)[0],
		Export: t.export,
		Nodes:  t.nodes.Status, SyncRevocations: t.commands.SyncRevocations,
		HandOver: func(address string) {
			node := t.store.Group().Node()
			for _, member := range node.View().Members {
				if member.Address == address && node.HandOver(member.ID) {
					event.SteppingDown(cfg.Logger, "this master has no credentials yet")
				}
			}
		},
		OpenSessions: func() (clients []string) {
			t.store.Read(func(st *state.State) {
				for _, s := range t.sessions.Status(st) {
					if st.SessionIdentity(proto.SessionID(s.Session)) == 0 {
						clients = append(clients, s.Client)
					}
				}
			})
			return clients
		},
	})
}
