package security

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// KeeperConfig holds the dependencies of a Keeper. All fields are required.
type KeeperConfig struct {
	Store    *store.Store
	Cluster  proto.ClusterID
	Source   *auth.Source
	Audit    *auth.Audit
	Lifetime time.Duration // of the certificates that it issues
	Log      *slog.Logger
	Dial     auth.DialFunc
	// MaxConnections bounds the admitted connections. A process needs one.
	MaxConnections int
	// Leads reports whether this master's state is current. It waits while that is in doubt.
	Leads func() bool
	// Others returns the addresses of the other masters.
	Others func() []string
	// Contacts also returns the masters that have connected to this one and are not in its log yet.
	Contacts func() []string
}

// Keeper follows the security state on one master. It is safe for concurrent use.
type Keeper struct {
	cfg    KeeperConfig
	gate   *auth.Gate
	policy atomic.Pointer[Policy]
	// members has the identities with which masters have called, by their ids in the group.
	members *lru.Cache[uint64, uint64]

	mu    sync.Mutex
	nodes map[proto.NodeID]int // heartbeat streams with credentials
}

// NewKeeper returns a Keeper. Run must be started for it to react to changes.
func NewKeeper(cfg KeeperConfig) *Keeper {
	k := &Keeper{cfg: cfg, nodes: map[proto.NodeID]int{}}
	k.members, _ = lru.New[uint64, uint64](maxMasters) // the size is valid
	k.gate = auth.NewGate(auth.GateConfig{
		Source: cfg.Source, Open: k.IsOpen, Check: k.Check, Audit: cfg.Audit, MaxConnections: cfg.MaxConnections,
		MaxPerIdentity: min(auth.MaxPerIdentity, cfg.MaxConnections-cfg.MaxConnections/8), // room for the servers
	})
	return k
}

// Gate admits the master's connections.
func (k *Keeper) Gate() *auth.Gate { return k.gate }

// Policy returns the state as of the last applied record.
func (k *Keeper) Policy() *Policy {
	records, _ := k.cfg.Store.Records()
	own, self := k.cfg.Source.Credentials(), uint64(0)
	if own != nil {
		self = own.Peer.ID
	}
	if p := k.policy.Load(); p != nil && p.records == records && p.self == self {
		return p
	}
	k.mu.Lock() // so that only one caller parses
	defer k.mu.Unlock()
	if p := k.policy.Load(); p != nil && p.records == records && p.self == self {
		return p
	}
	p, err := parsePolicy(records, own)
	if err != nil {
		k.cfg.Log.Error("nobody can be admitted; restore a backup", "error", err)
	}
	k.policy.Store(p)
	return p
}

// IsOpen reports whether peers without credentials are served.
func (k *Keeper) IsOpen() bool {
	own := k.cfg.Source.Credentials()
	return k.Policy().Phase() < pb.SecurityPhase_PHASE_SECURE && (own == nil || own.Peer.Converting)
}

// Check refuses a peer that the log does not vouch for. Only a follower, whose log may lag, takes
// the CA's word for another master: that may be the leader from which it has to catch up.
func (k *Keeper) Check(peer auth.Peer) error {
	p, current := k.policyFor(peer)
	if !current && peer.Role == auth.RoleMaster {
		return nil
	}
	_, err := identify(p, current, peer)
	return err
}

// Knows reports whether the log has peer's identity and key, and has not revoked them.
func (k *Keeper) Knows(peer auth.Peer) bool {
	_, err := identify(k.Policy(), true, peer)
	return err == nil
}

// policyFor reports whether the policy is recent enough to judge peer. One that lacks the identity
// must have been read after the leadership was confirmed, because a refusal is final.
func (k *Keeper) policyFor(peer auth.Peer) (p *Policy, current bool) {
	if p = k.Policy(); p.identities[peer.ID] != nil {
		return p, true
	}
	if !k.cfg.Leads() {
		return p, false
	}
	return k.Policy(), true
}

func identify(p *Policy, current bool, peer auth.Peer) (*pb.IdentityRecord, error) {
	refuse := func(kind proto.Kind, why string) error {
		return proto.E(kind, "", "", fmt.Sprintf("the identity %q %s", peer.Name, why))
	}
	const remedy = "; get a new token and run 'distrifs join --force'"
	switch id := p.identities[peer.ID]; {
	case !current:
		return nil, auth.Undecided{Err: refuse(proto.Unavailable, "is not known to this follower")}
	case id == nil || !peer.Key.Equal(publicKey(id.PublicKey)) || id.Role != string(peer.Role) || id.Name != peer.Name:
		return nil, refuse(proto.Unauthenticated, "is not known to this cluster, which may have been restored from before it joined"+remedy)
	case id.Revoked != 0:
		return nil, refuse(proto.Unauthenticated, auth.WasRevoked+timeText(id.Revoked)+remedy)
	default:
		return id, nil
	}
}

func timeText(unix int64) string { return time.Unix(unix, 0).UTC().Format(time.DateTime) + " UTC" }

// Renew issues a certificate to a peer that has proven its key.
func (k *Keeper) Renew(peer auth.Peer) (*pb.Certificate, error) {
	p, current := k.policyFor(peer)
	id, err := identify(p, current, peer)
	if err != nil {
		return nil, err
	}
	return k.issue(p, id)
}

func (k *Keeper) issue(p *Policy, id *pb.IdentityRecord) (*pb.Certificate, error) {
	ca, err := p.signer()
	if err != nil {
		return nil, err
	}
	return ca.Issue(p.trust, id, time.Now(), k.cfg.Lifetime)
}

// renewOwn asks the other masters only if this one has missed its own join or a rotation.
func (k *Keeper) renewOwn(ctx context.Context, generation uint32) (*pb.Certificate, error) {
	if ca, err := k.Policy().signer(); err == nil && ca.Generation() >= generation {
		return k.Renew(k.cfg.Source.Credentials().Peer)
	}
	return k.cfg.Source.Renew(ctx, k.cfg.Contacts(), k.cfg.Dial)
}

// Run applies changes of the log and of the credentials to the connections until ctx ends.
func (k *Keeper) Run(ctx context.Context) {
	var renewer sync.WaitGroup
	defer renewer.Wait()
	renewer.Go(func() { k.cfg.Source.RunWith(ctx, k.renewOwn) })
	for {
		_, logged := k.cfg.Store.Records()
		changed := k.cfg.Source.Changed()
		k.cfg.Source.Announce(k.cfg.Cluster, k.Policy().State)
		k.dropFounding()
		k.gate.Recheck()
		select {
		case <-logged:
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// dropFounding removes a Founding from the credentials once it, or another, is logged. From then on
// they cannot create a cluster in an empty directory.
func (k *Keeper) dropFounding() {
	own, p := k.cfg.Source.Credentials(), k.Policy()
	var err error
	switch {
	case own == nil || own.Founding == nil:
	case p.identities[own.Peer.ID] != nil:
		err = k.refresh()
	case own.Peer.Converting && p.State != nil && !k.cfg.Leads():
		err = k.cfg.Source.Discard()
	}
	if err != nil {
		k.cfg.Log.Warn("cannot update this master's credentials", "error", err)
	}
}

// refresh gives this master a new certificate from its own state.
func (k *Keeper) refresh() error {
	certificate, err := k.Renew(k.cfg.Source.Credentials().Peer)
	if err != nil {
		return err
	}
	return k.cfg.Source.Update(certificate)
}

// CheckStart refuses credentials that do not fit the directory. alone says that there is no other
// master from which this one could learn more.
func (k *Keeper) CheckStart(dir string, alone bool) error {
	own, p := k.cfg.Source.Credentials(), k.Policy()
	refuse := func(format string, args ...any) error {
		return proto.E(proto.Invalid, "start master", dir, fmt.Sprintf(format, args...))
	}
	rekey := fmt.Sprintf("use those of one of its masters with --credentials, or, if all are lost, run 'distrifs init --rekey --dir %s'", printable.Word(dir))
	switch {
	case own == nil && p.Phase() >= pb.SecurityPhase_PHASE_CLIENTS:
		return refuse("the cluster is secure and no master's credentials were found; %s", rekey)
	case own == nil:
	case own.Peer.Cluster != k.cfg.Cluster:
		return refuse("it belongs to cluster %v, but %s is for cluster %v; choose others with --credentials, or 'none' for an open cluster",
			k.cfg.Cluster, own.Path, own.Peer.Cluster)
	case p.identities[own.Peer.ID].GetRevoked() != 0:
		return refuse("the identity in %s was revoked; %s", own.Path, rekey)
	case p.identities[own.Peer.ID] != nil && k.restoredBefore(own.Peer.CA):
		// It would serve until its certificate expires, and then nobody could renew.
		return refuse("it was restored from before the CA of %s was made; restore a backup taken after 'distrifs ca rotate', "+
			"or run 'distrifs init --rekey --dir %s'", own.Path, printable.Word(dir))
	case p.identities[own.Peer.ID] != nil && p.isForged() && k.cfg.Store.LastRestore().Pending:
		return refuse("it was restored from a chunkserver's backup that no master of this cluster has written; " +
			"restore that of another chunkserver, and do not trust this one")
	case p.identities[own.Peer.ID] != nil:
		_ = k.refresh() // it may have expired; if the log lags behind it, Run asks the others
	case own.Founding == nil && alone:
		return refuse("its metadata does not know the identity in %s, which may have joined after the backup; %s", own.Path, rekey)
	case own.Founding != nil && !own.Peer.Converting && !alone:
		return refuse("new keys need a single master: first run 'distrifs restore %s --dir NEWDIR'", printable.Word(dir))
	}
	return nil
}

// restoredBefore reports whether an unfinished restore has given up that generation of the CA.
func (k *Keeper) restoredBefore(generation uint32) (before bool) {
	if ca, err := k.Policy().signer(); err == nil && ca.Generation() < generation {
		k.cfg.Store.Read(func(st *state.State) { before = st.LastRestore().Pending })
	}
	return before
}

// BeginTerm logs the Founding in this master's credentials, unless a conversion has begun with
// another. It also logs that a restored backup has passed CheckStart.
func (k *Keeper) BeginTerm(st *store.Store) error {
	own, p := k.cfg.Source.Credentials(), k.Policy()
	switch {
	case p.unverified != nil && !p.isForged():
		var c change
		c.delete(unverifiedKey)
		return commit(st, &c)
	case own == nil || own.Founding == nil || p.identities[own.Peer.ID] != nil:
		return nil
	case own.Peer.Converting && p.State != nil:
		return k.cfg.Source.Discard()
	}
	return k.install(st, own.Founding)
}

func (k *Keeper) install(st *store.Store, founding *pb.Founding) error {
	c := change{PutRecords: state.PutRecords{Reset: true}}
	c.put(trustKey, founding.Trust)
	for _, id := range founding.Identities {
		c.put(identityKey(id), id)
	}
	if err := commit(st, &c); err != nil {
		return err
	}
	k.cfg.Audit.Action("this master", "create the CA", "phase", founding.Trust.GetPhase().String())
	return nil
}

func commit(st *store.Store, c *change) error {
	if c.err != nil {
		return c.err
	}
	_, err := st.Propose(&c.PutRecords)
	return err
}

// NodeConnected notes that a chunkserver with credentials is sending heartbeats, until done is called.
func (k *Keeper) NodeConnected(node proto.NodeID) (done func()) {
	add := func(n int) {
		k.mu.Lock()
		defer k.mu.Unlock()
		if k.nodes[node] += n; k.nodes[node] == 0 {
			delete(k.nodes, node)
		}
	}
	add(1)
	return func() { add(-1) }
}

func (k *Keeper) isNodeConnected(node proto.NodeID) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.nodes[node] > 0
}

// Status describes the cluster's security.
func (k *Keeper) Status() *pb.SecurityStatus {
	p := k.Policy()
	modes := map[pb.SecurityPhase]string{pb.SecurityPhase_PHASE_OPEN: "open", pb.SecurityPhase_PHASE_SECURE: "secure"}
	status := &pb.SecurityStatus{
		Mode: cmp.Or(modes[p.Phase()], "converting"), Rotating: len(p.trust.Cas) > 1,
		Identities: uint32(len(p.identities) - len(p.Node.Revoked)),
	}
	if own := k.cfg.Source.Credentials(); own != nil {
		status.CertificateExpires = own.Peer.Expires.Unix()
	}
	return status
}
