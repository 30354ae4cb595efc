package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strconv"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/cmd/internal/machine"
	"github.com/distrifs/distrifs/cmd/internal/monitor"
	"github.com/distrifs/distrifs/cmd/internal/service"
	"github.com/distrifs/distrifs/cmd/internal/sysmon"
	"github.com/distrifs/distrifs/cmd/internal/version"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/samehost"
	"github.com/distrifs/distrifs/meta"
	"github.com/distrifs/distrifs/proto"
)

// minLifetime leaves time to renew a certificate, whose validity is in whole seconds.
const minLifetime = 4 * time.Second

type options struct {
	flags      *pflag.FlagSet
	dir        string
	listen     string
	advertise  string
	join       string
	renumber   renumbering
	chunkSize  *cli.Size
	replicas   uint32
	least      uint32
	session    time.Duration
	lease      time.Duration
	reclaim    time.Duration
	dead       time.Duration
	delay      time.Duration
	rate       *cli.Rate
	streams    int
	every      time.Duration
	bytes      *cli.Size
	level      uint32
	backups    string
	interval   time.Duration
	keep       int
	http       *monitor.Flags
	web        webServer
	logging    *cli.Logging
	root       owner
	formatting *service.Formatting

	secure      bool
	credentials string
	lifetime    time.Duration
}

func main() {
	cli.FitBuffers()
	cli.Main(command())
}

func command() *cobra.Command {
	cmd := &cobra.Command{
		Use: "distrifs-master",
		Long: `Run the metadata server (master) of a DistriFS cluster. Clients and chunkservers connect to
the same port.

Starting on an empty directory creates a new cluster and fixes its --chunk-size, --replicas
and --min-replicas. On later starts, omit these flags or repeat the same values. To
change the replica counts of an existing cluster, use 'distrifs policy set :/'.

The cluster is secure, and DIR/credentials has its administrator's credentials. Every other
server and client needs a token from 'distrifs token create', and 'distrifs join'.

With --join, an empty directory joins an existing cluster's masters instead. The new master
catches up and then votes. Three masters survive the loss of one, and five the loss of two.

SIGINT and SIGTERM hand over the leadership, write a checkpoint and stop the master.
SIGHUP reopens the log.`,
		Example: `distrifs-master --dir /var/lib/distrifs/master
distrifs-master --dir /data/master --listen 10.0.0.1:9420 --replicas 3 --chunk-size 64MiB
distrifs-master --dir /data/master --listen 10.0.0.2:9420 --join 10.0.0.1:9420`,
	}
	o := options{flags: cmd.Flags()}
	o.flags.StringVar(&o.dir, "dir", "", "`directory` for the write-ahead log and checkpoints (required)")
	o.flags.StringVar(&o.listen, "listen", "127.0.0.1:9420", "`address` (host[:port]) to listen on for clients, chunkservers and other masters")
	cli.DefaultPort(o.flags, "listen", cli.MasterPort)
	o.flags.StringVar(&o.advertise, "advertise", "", "`address` (host[:port]) at which the others reach this master, if that is not --listen")
	o.flags.StringVar(&o.join, "join", "", "join the cluster of these `masters` (host[:port], comma-separated); may stay set on later starts")
	o.flags.Var(&o.renumber, "renumber", "the masters that have moved with their directories, by old and new address; give it to every master for one start")
	o.flags.BoolVar(&o.secure, "secure", true, "with --secure=false, a master without credentials runs an open cluster, in which anyone who reaches a port can read and change everything")
	o.flags.StringVar(&o.credentials, "credentials", "", cli.CredentialsUsage+", after DIR/credentials")
	o.flags.DurationVar(&o.lifetime, "certificate-lifetime", auth.DefaultLifetime, "lifetime of the certificates that this master issues; they are renewed after half of it")
	o.chunkSize = cli.SizeFlag(o.flags, "chunk-size", proto.DefaultChunkSize, "chunk size, a power of two from 1MiB to 1GiB; fixed at the first start")
	o.flags.Uint32Var(&o.replicas, "replicas", 3, "replicas per chunk, 1 to 8, at the first start; 'distrifs policy set :/' changes it later")
	o.flags.Uint32Var(&o.least, "min-replicas", 2, "minimum replicas for a write to succeed, at the first start; the default is capped at --replicas")
	o.flags.DurationVar(&o.session, "session-timeout", 30*time.Second, "expire a client's session after this long without contact")
	o.flags.DurationVar(&o.lease, "lease-time", 10*time.Second, "how long a client may use its cache without contact, and so how long an unresponsive client can block others; at most --session-timeout; 0 disables leases (clients cache for 1s)")
	o.flags.DurationVar(&o.reclaim, "reclaim-time", 24*time.Hour, "how long to keep an expired session's uncommitted writes in case its client reconnects")
	o.flags.DurationVar(&o.dead, "dead-after", 10*time.Second, "declare a chunkserver dead after this long without contact; it also stops serving then")
	o.flags.DurationVar(&o.delay, "repair-delay", 0, "wait this long after a chunkserver dies before re-replicating its chunks")
	o.rate = cli.RateFlag(o.flags, "repair-rate", 128<<20, "repair bandwidth per chunkserver, such as 100MiB/s or 1Gbit/s; 0 means unlimited")
	o.flags.IntVar(&o.streams, "repair-streams", 4, "maximum concurrent repair copies per chunkserver; 32 small ones count as one")
	o.flags.DurationVar(&o.every, "checkpoint-every", 0, "maximum time between checkpoints (default 10m, or more while large metadata changes little)")
	o.bytes = cli.SizeFlag(o.flags, "checkpoint-bytes", 64<<20, "maximum log growth between checkpoints, or half their size if that is more")
	o.flags.Uint32Var(&o.level, "initial-feature-level", uint32(proto.SupportedLevels().Max), "feature level of a new cluster; 'distrifs feature-level' raises that of an existing one")
	o.flags.StringVar(&o.backups, "backup-dir", "", "also take scheduled backups of the metadata into this `directory`, which should be on another disk")
	o.flags.DurationVar(&o.interval, "backup-every", time.Hour, "time between scheduled backups, on the chunkservers and in --backup-dir")
	o.flags.IntVar(&o.keep, "backup-keep", 24, "number of scheduled backups to keep in --backup-dir")
	o.root = owner{uint32(os.Geteuid()), uint32(os.Getegid())}
	o.flags.Var(&o.root, "root-owner", "owner of a new cluster's root directory; the default is the user that runs the master")
	o.flags.Lookup("root-owner").DefValue = ""
	o.formatting = service.FormatFlags(o.flags)
	cli.MarkSettings(o.flags, "dir", "listen", "advertise", "join", "renumber", "secure", "credentials", "certificate-lifetime",
		"chunk-size", "replicas", "min-replicas", "session-timeout", "lease-time", "reclaim-time", "dead-after",
		"repair-delay", "repair-rate", "repair-streams", "checkpoint-every", "checkpoint-bytes",
		"initial-feature-level", "backup-dir", "backup-every", "backup-keep", "root-owner", "require-formatted")
	o.http = monitor.NewFlags(o.flags, "master", cli.MasterHTTPPort)
	o.web.declare(o.flags)
	o.logging = cli.LogFlags(o.flags)
	cmd.RunE = func(c *cobra.Command, _ []string) error { return o.run(c.Context()) }
	return cmd
}

func (o *options) run(ctx context.Context) error {
	if o.dir == "" {
		return cli.Usagef("--dir is required")
	}
	if o.lifetime < minLifetime {
		return cli.Usagef("--certificate-lifetime must be at least %v", minLifetime)
	}
	if o.streams < 1 {
		return cli.Usagef("--repair-streams must be positive")
	}
	if o.keep < 1 || o.interval < time.Second {
		return cli.Usagef("--backup-keep must be positive and --backup-every at least 1s")
	}
	if o.backups == "" && o.flags.Changed("backup-keep") {
		return cli.Usagef("--backup-keep needs --backup-dir")
	}
	if o.formatting.Requested {
		return o.format(o.logging.LoggerTo(os.Stderr))
	}
	if err := o.formatting.Check(storage, o.dir); err != nil {
		return err
	}
	tuneCollector(ctx, machine.Memory())
	// The port comes first: a refused start changes nothing in the folder.
	listener, err := listen(o.listen)
	if err != nil {
		return err
	}
	if o.advertise, err = cli.Advertised(o.advertise, listener); err != nil {
		return errors.Join(err, listener.Close())
	}
	log := o.logging.DaemonLogger(os.Stderr)
	if *o.rate > 0 && *o.rate < 1<<10 {
		log.Warn("--repair-rate is so low that repair will not finish; give a unit, as in 100MiB/s", "rate", o.rate)
	}
	if err := sysmon.Relax(ctx); err != nil {
		log.Debug("cannot set timer slack", "error", err)
	}
	endpoints, err := o.web.start(o.http, log)
	if err != nil {
		return errors.Join(err, listener.Close())
	}
	defer endpoints.Close()
	listeners := append(neighbours(listener, log), listener)
	if o.advertise == "" { // keeps a host name, and learns a port that the kernel chose
		host, _, _ := net.SplitHostPort(o.listen)
		o.advertise = net.JoinHostPort(host, strconv.Itoa(listener.Addr().(*net.TCPAddr).Port))
	}
	config := o.config(log)
	config.Metrics = endpoints.Registry()
	master, err := meta.Open(ctx, config)
	if errors.Is(err, cli.ErrInterrupted) {
		log.Info("stopped before joining")
		return listener.Close()
	}
	if err != nil {
		return errors.Join(err, listener.Close()) // what is beside it ends with the process
	}
	endpoints.Started(monitor.Service{Ready: master.Ready, Page: o.web.page(master)})
	log.Info("serving", "address", listener.Addr().String())
	service.NotifyStarted(log)
	served := make(chan error, len(listeners))
	for _, l := range listeners {
		go func() { served <- master.Serve(l) }()
	}
	select {
	case err = <-served:
	case <-ctx.Done():
		log.Info("stopping")
	}
	if closeErr := master.Close(); err == nil {
		return closeErr
	}
	if err == meta.ErrRemoved {
		log.Info("stopped: this master has been removed from its group; its directory cannot be used again", "dir", o.dir)
		return nil
	}
	return err
}

// config leaves out what the user left out of the properties that are fixed.
func (o *options) config(log *slog.Logger) meta.Config {
	c := meta.Config{
		Dir: o.dir, Logger: log, Version: version.Current().ID(), Advertise: o.advertise, Join: o.join, Renumber: o.renumber.String(),
		Secure: o.secure, Credentials: o.credentials, CredentialsSearch: auth.SearchPath(""), CertificateLifetime: o.lifetime,
		SessionTimeout: o.session, LeaseTime: o.lease, ReclaimTime: o.reclaim, DeadAfter: o.dead, RepairDelay: o.delay, RepairRate: uint64(*o.rate), RepairStreams: o.streams,
		Heartbeat:       min(3*time.Second, o.dead/3),
		CheckpointEvery: o.every, CheckpointBytes: int64(*o.bytes),
		InitialFeatureLevel: proto.FeatureLevel(o.level),
		BackupDir:           o.backups, BackupEvery: o.interval, BackupKeep: o.keep,
		RootUID: o.root.uid, RootGID: o.root.gid,
		Memory: machine.Memory(), MaxConnections: machine.Connections(),
	}
	if o.flags.Changed("chunk-size") {
		c.ChunkSize = uint64(*o.chunkSize)
	}
	if o.flags.Changed("replicas") {
		c.Replicas = o.replicas
	}
	if o.flags.Changed("min-replicas") {
		c.MinReplicas = o.least
	}
	return c
}

// neighbours is where clients of this host connect. Without it they use TCP.
func neighbours(listener net.Listener, log *slog.Logger) []net.Listener {
	local, err := samehost.ListenControl(listener)
	if err != nil {
		log.Warn("cannot listen on the local socket; clients on this host will use TCP", "error", err)
		return nil
	}
	return []net.Listener{local}
}

func listen(address string) (net.Listener, error) {
	listener, err := net.Listen("tcp", address)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return nil, proto.E(proto.InUse, "listen on", address, "another process is using the port; stop it or change --listen")
	case err != nil:
		return nil, fmt.Errorf("listen on %s: %w; --listen takes a HOST:PORT of this machine, such as 127.0.0.1:9420", address, err)
	}
	return listener, nil
}
