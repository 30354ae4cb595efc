package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/chunk"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/cmd/internal/machine"
	"github.com/distrifs/distrifs/cmd/internal/monitor"
	"github.com/distrifs/distrifs/cmd/internal/service"
	"github.com/distrifs/distrifs/cmd/internal/version"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto"
)

func main() {
	cli.FitBuffers()
	cli.Main(newCommand(start))
}

// settings are what the command line, the environment and the settings files say together.
type settings struct {
	config     chunk.Config
	listen     string
	formatting *service.Formatting
	http       *monitor.Flags
	logging    *cli.Logging
}

// newCommand returns a command that checks the settings and passes them to run.
func newCommand(run func(*cobra.Command, settings) error) *cobra.Command {
	cmd := &cobra.Command{
		Use: "distrifs-chunkd",
		Long: `Run a DistriFS chunkserver. It stores chunk replicas as plain files in its data directories,
one per disk, and reports them to the master. Empty directories join the cluster at --master
and from then on belong to this chunkserver and that cluster. An empty directory in the place
of a known disk counts as not mounted, and is left alone until the disk is there or --format.
With --dir, --format also frees a drained disk from its chunkserver, so that any can use it.

A chunkserver serves only while it holds a lease from the master. It refuses reads and
writes until it has registered, and after it has been out of contact for the master's
--dead-after time (10s by default). It keeps running and resumes when the master answers.

SIGINT and SIGTERM sync all data and stop the chunkserver. SIGHUP reopens the log. If a --config
file names the data directories, SIGHUP also adds new ones and lets go of drained or failed ones.`,
		Example: "distrifs-chunkd --dir /srv/disk1 --dir /srv/disk2 --master master:9420 --listen 10.0.0.5:9421",
	}
	config := chunk.Config{Version: version.Current().ID()}
	flags := cmd.Flags()
	flags.StringArrayVar(&config.Dirs, "dir", nil, "data `directory`, created if missing; repeat for each disk (required)")
	flags.StringVar(&config.Master, "master", "127.0.0.1:9420", "`address` (host[:port]) of the master, or a comma-separated list")
	listen := flags.String("listen", "127.0.0.1:0", "`address` (host[:port]) to listen on; a host alone means port 9421; port 0 picks a free port; a master on another host rejects loopback addresses")
	cli.DefaultPort(flags, "listen", cli.ChunkserverPort)
	flags.StringVar(&config.Advertise, "advertise", "", "`address` (host[:port]) at which others reach this server, if different from --listen")
	flags.StringVar(&config.Site.Host, "host", "", "`name` of this machine; the copies of a chunk go to different hosts (default: the host of its address)")
	flags.StringVar(&config.Site.Rack, "rack", "", "`name` of this machine's rack, for policies with --spread rack")
	flags.StringArrayVar(&config.Site.Labels, "label", nil, "`name` that a policy's --label can ask for, such as ssd; repeat for each")
	flags.StringVar(&config.Credentials, "credentials", "", cli.CredentialsUsage)
	flags.IntVar(&config.OpenChunks, "open-chunks", 16384, "maximum open chunk files; they share 3/4 of the open file limit with connections")
	tables := cli.Size(256 << 20)
	flags.Var(&tables, "checksum-cache", "memory for caching the checksums of open chunks")
	scrub := flags.Duration("scrub-period", 14*24*time.Hour, "verify every replica in the background once per this period; 0 disables scrubbing")
	formatting := service.FormatFlags(flags)
	cli.MarkSettings(flags, "dir", "master", "listen", "advertise", "host", "rack", "label", "credentials",
		"open-chunks", "checksum-cache", "scrub-period", "require-formatted")
	http := monitor.NewFlags(flags, "chunkserver", cli.ChunkserverHTTPPort)
	logging := cli.LogFlags(flags)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		config.TableBytes = int64(tables)
		if config.ScrubPeriod = *scrub; *scrub <= 0 {
			config.ScrubPeriod = -1
		}
		if len(config.Dirs) == 0 {
			return cli.Usagef("--dir is required")
		}
		if *listen == "" {
			return cli.Usagef("--listen must not be empty")
		}
		if config.OpenChunks < 1 || tables < 1 {
			return cli.Usagef("--open-chunks and --checksum-cache must be positive")
		}
		if err := config.Site.Validate(); err != nil {
			return cli.Usagef("%v", err)
		}
		if config.Advertise != "" {
			if _, err := cli.ParseAddress(config.Advertise, cli.ChunkserverPort); err != nil {
				return cli.Usagef("--advertise: %v", err)
			}
		}
		if _, err := http.Address(); err != nil {
			return err
		}
		return run(cmd, settings{config, *listen, formatting, http, logging})
	}
	return cmd
}

func start(cmd *cobra.Command, s settings) error {
	config := s.config
	config.Logger = s.logging.DaemonLogger(os.Stderr)
	config.OpenChunks, config.MaxConnections = machine.Descriptors(config.OpenChunks)
	config.Memory = machine.Memory()
	config.CredentialsSearch = auth.SearchPath("")
	config.CacheDir = os.Getenv("CACHE_DIRECTORY") // from systemd
	if s.formatting.Requested {
		return format(config.Dirs, !cli.FromFiles(cmd, "dir"))
	}
	config.RequireFormatted = s.formatting.Required
	if len(config.Dirs) == 1 { // with more, the server can start without some
		if err := s.formatting.Check(storage, config.Dirs...); err != nil {
			return err
		}
	}
	return serve(cmd.Context(), config, s.listen, s.http, &reloader{
		read:  func() ([]string, error) { return rereadDirs(cmd.Context(), os.Args[1:], config.Logger) },
		check: func(dir string) error { return s.formatting.Check(storage, dir) },
		inUse: config.Dirs,
	})
}

// serve runs the chunkserver until ctx ends.
func serve(ctx context.Context, config chunk.Config, address string, http *monitor.Flags, dirs *reloader) error {
	listener, err := listen(address)
	if err != nil {
		return err
	}
	if config.Advertise, err = cli.Advertised(config.Advertise, listener); err != nil {
		return errors.Join(err, listener.Close())
	}
	if config.Advertise == "" && listener.Addr().(*net.TCPAddr).IP.IsUnspecified() { // before reporting a start
		return errors.Join(proto.E(proto.Invalid, "serve on", address, "other hosts cannot connect to this address; set --advertise"), listener.Close())
	}
	endpoints, err := http.Start(config.Logger)
	if err != nil {
		return errors.Join(err, listener.Close())
	}
	defer endpoints.Close()
	config.Metrics = endpoints.Registry()
	if listener, err = awaitDisks(ctx, config, address, listener); listener == nil {
		return err
	}
	server, err := openServer(ctx, config)
	if err != nil {
		return errors.Join(err, listener.Close())
	}
	dirs.start(ctx, server, config.Logger)
	endpoints.Started(monitor.Service{Ready: server.Ready})
	service.NotifyStarted(config.Logger)
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	select {
	case err = <-served:
	case <-ctx.Done():
		config.Logger.Info("stopping")
	}
	return errors.Join(err, server.Close())
}

func listen(address string) (net.Listener, error) {
	listener, err := net.Listen("tcp", address)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, proto.E(proto.InUse, "listen on", address, "another process is using the port; stop it or change --listen")
	}
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", address, err)
	}
	return listener, nil
}

// awaitDisks returns a listener once the directories may be opened, or nil after an error or a signal.
// Nothing listens at a fixed port meanwhile, so that peers of the absent chunkserver do not wait.
func awaitDisks(ctx context.Context, config chunk.Config, address string, listener net.Listener) (net.Listener, error) {
	config.Advertise = cmp.Or(config.Advertise, listener.Addr().String())
	_, port, _ := net.SplitHostPort(address)
	freePort := port == "0"
	if freePort { // earlier starts had other ports
		host, _, _ := net.SplitHostPort(config.Advertise)
		config.Advertise = net.JoinHostPort(host, "0")
	}
	closed := false
	err := chunk.AwaitDisks(ctx, config, func() {
		if !freePort {
			closed = true
			_ = listener.Close() // nothing was accepted
		}
		service.NotifyStarted(config.Logger)
	})
	if err == nil && !closed {
		return listener, nil
	}
	_ = listener.Close() // it may be closed already
	switch {
	case ctx.Err() != nil:
		return nil, nil
	case err != nil:
		return nil, err
	}
	return listen(address)
}
