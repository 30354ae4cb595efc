package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/spf13/pflag"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/logqueue"
)

// version is set by packaging/build.
var version = "unknown"

const usage = `usage: distrifs-csi ROLE [FLAGS]

The Kubernetes CSI driver of DistriFS. Install it with its Helm chart.

  controller  create, expand, snapshot, clone and delete volumes
  node        mount volumes on this node
  keeper      hold and serve this node's mounts while its node plugin is down
  ready       exit with 0 if --ready-file exists

'distrifs-csi ROLE --help' lists the flags.
`

// settings are the values of the flags.
type settings struct {
	driverName, nodeName, socket string
	masters, tokenFile, stateDir string
	mountProgram, readyFile      string
	mountMemory                  uint
}

var roles = map[string]func(context.Context, *settings, *slog.Logger) error{
	"controller": runController,
	"node":       runNode,
	"keeper":     runKeeper,
	"ready": func(_ context.Context, s *settings, _ *slog.Logger) error {
		if _, err := os.Stat(s.readyFile); err != nil {
			return errors.New("the node plugin has not taken over all mounts; see its log")
		}
		return nil
	},
}

func main() {
	logqueue.CaptureLibraries()
	logqueue.Divert(os.Stderr, newLogger)
	defer logqueue.Flush() // in a panic
	logqueue.Exit(run(os.Args[1:]))
}

func newLogger(w io.Writer) *slog.Logger { return slog.New(slog.NewTextHandler(w, nil)) }

func run(args []string) (exitCode int) {
	role := ""
	if len(args) > 0 {
		role = args[0]
	}
	switch {
	case role == "--version":
		fmt.Println("distrifs-csi", version)
		return 0
	case role == "--help" || role == "-h":
		fmt.Print(usage)
		return 0
	case roles[role] == nil:
		fmt.Fprint(os.Stderr, usage)
		return 2
	}
	s, err := parse(role, args[1:])
	if err == pflag.ErrHelp {
		return 0
	}
	if exitCode = 2; err == nil {
		ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
		defer stop()
		exitCode, err = 1, roles[role](ctx, s, newLogger(logqueue.Stderr))
	}
	if err == nil {
		return 0
	}
	fmt.Fprintln(logqueue.Stderr, "distrifs-csi:", auth.RedactTokens(err.Error()))
	return exitCode
}

func parse(role string, args []string) (*settings, error) {
	s, flags := new(settings), pflag.NewFlagSet("distrifs-csi "+role, pflag.ContinueOnError)
	host, _ := os.Hostname() // only a default
	self, _ := os.Executable()
	if role != "ready" {
		flags.StringVar(&s.stateDir, "state-dir", "", "`directory` of the host for credentials and sockets (required)")
	}
	if role == "controller" || role == "node" {
		flags.StringVar(&s.masters, "masters", "", "`addresses` of the masters, separated by commas (required)")
		flags.StringVar(&s.socket, "socket", "", "`path` at which to serve CSI (required)")
		flags.StringVar(&s.tokenFile, "token-file", "", "`file` with a client's join token; without one, the cluster must be open")
		flags.StringVar(&s.driverName, "driver-name", "csi.distrifs.io", "`name` of the driver in Kubernetes")
		flags.StringVar(&s.nodeName, "node-name", host, "`name` of this node in Kubernetes")
	}
	if role == "node" || role == "keeper" {
		flags.StringVar(&s.mountProgram, "mount-program", filepath.Join(filepath.Dir(self), "distrifs-mount"), "`path` of distrifs-mount")
	}
	if role == "node" {
		flags.UintVar(&s.mountMemory, "mount-memory", 256, "`MiB` of memory to which each mount limits itself")
	}
	if role == "node" || role == "ready" {
		flags.StringVar(&s.readyFile, "ready-file", "", "`file` that exists once the node plugin has taken over all mounts")
	}
	err := flags.Parse(args)
	if err != nil {
		return nil, err
	}
	if flags.NArg() > 0 {
		return nil, fmt.Errorf("unexpected argument %q", flags.Arg(0))
	}
	for _, name := range []string{"state-dir", "masters", "socket", "driver-name", "node-name"} {
		if flag := flags.Lookup(name); flag != nil && flag.Value.String() == "" {
			return nil, fmt.Errorf("--%s is required", name)
		}
	}
	if role == "node" && s.mountMemory < minMountMemory {
		return nil, fmt.Errorf("--mount-memory must be at least %d", minMountMemory)
	}
	s.stateDir, err = filepath.Abs(s.stateDir) // workers change their directory
	return s, err
}

const minMountMemory = 64 // MiB
