//go:build linux

package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/clusterdir"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/localauth"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/mountpoint"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/proc"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/render"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/supervisor"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/cmd/internal/login"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto"
)

// upOptions are the flags of `distrifs up`.
type upOptions struct {
	flags        *pflag.FlagSet
	logging      *cli.Logging
	dir, mount   string
	http         string
	port         int
	masters      int
	chunkservers int
	replicas     int
	chunkSize    *cli.Size
	secure       bool
	detach       bool
	noRestart    bool
}

// UpCommand returns 'distrifs up'.
func UpCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "up",
		Short: "Start a cluster on this machine",
		Long: `Start masters, chunkservers and, with --mount, a mount on this machine, and restart any
of these processes that exits. The command stays in the foreground until Ctrl-C stops the
cluster. With --detach it returns as soon as the cluster is ready.

If --dir holds an existing cluster, that cluster is restarted with its saved port, replica
count and chunk size; a larger --masters or --chunkservers grows it. To run several
clusters, give each its own --dir, --mount and --port.
'distrifs down' stops a cluster and keeps its data. SIGHUP makes all processes reopen
their logs, which are in DIR/log. Each chunkserver counts as a host of its own, so six are
enough for 'distrifs policy set --erasure 4+2'.

The cluster is secure, and this user's commands, mounts and programs find its credentials.
With --secure=false it is open: every user of this machine has full access to it.`,
		Example: `distrifs up --detach --mount /mnt/distrifs
distrifs up --detach --masters 3
distrifs up --dir /srv/two --mount /mnt/two --port 9520 --chunkservers 5`,
	}
	o := &upOptions{flags: c.Flags()}
	o.flags.StringVar(&o.dir, "dir", "", "`directory` for the cluster's data and logs"+defaultDirHelp)
	o.flags.StringVar(&o.mount, "mount", "", "mount the cluster on this `directory`; by default only the servers start")
	o.flags.IntVar(&o.masters, "masters", 1, "number of masters; 3 survive the loss of one, 5 of two")
	o.flags.IntVar(&o.chunkservers, "chunkservers", 3, "number of chunkservers")
	o.flags.IntVar(&o.replicas, "replicas", 3, "replicas per chunk of a new cluster; 'distrifs policy set :/' changes it later")
	o.chunkSize = cli.SizeFlag(o.flags, "chunk-size", proto.DefaultChunkSize, "chunk size, a power of two from 1MiB to 1GiB")
	o.flags.IntVar(&o.port, "port", clusterdir.DefaultPort, "master port on 127.0.0.1; chunkservers and other masters use the following ports")
	o.flags.StringVar(&o.http, "http", "", "`address` (host:port) of the first master's web page and metrics; by default every process gets a free port on 127.0.0.1; 'none' turns them all off")
	o.flags.BoolVar(&o.secure, "secure", true, "create credentials in DIR/credentials; an open cluster needs --secure=false at each start")
	o.flags.BoolVar(&o.detach, "detach", false, "run in the background; return once the cluster is ready")
	o.flags.BoolVar(&o.noRestart, "no-restart", false, "do not restart processes that exit")
	cli.MarkSettings(o.flags, "dir", "mount", "masters", "chunkservers", "replicas", "chunk-size", "port", "http",
		"secure", "detach", "no-restart")
	o.logging = cli.LogFlags(o.flags)
	c.RunE = cli.Run(func(ctx context.Context, _ []string) error { return o.run(ctx) })
	return c
}

func (o *upOptions) run(ctx context.Context) error {
	dir, err := resolveDir(o.dir)
	if err != nil {
		return err
	}
	if o.dir == "" && dir == clusterdir.FormerDir {
		return explainFormerDir()
	}
	o.dir = dir
	if err = clusterdir.RefuseNameClash(dir); err == nil {
		err = os.MkdirAll(filepath.Join(dir, "log"), 0o755)
	}
	if err == nil {
		err = unix.Access(dir, unix.W_OK)
	}
	if errors.Is(err, os.ErrPermission) {
		return fmt.Errorf("%s: %w; if it holds another user's cluster, choose another --dir and --port", dir, os.ErrPermission)
	}
	if err != nil {
		return err
	}
	if o.mount != "" && mountpoint.WouldHide(o.mount) {
		cli.PrintError(fmt.Errorf("warning: %s is not empty; the mount hides its files until 'distrifs down'", o.mount))
	}
	if o.mount != "" { // the mount ends with the supervisor
		login.Leave(ctx, o.mount)
	}
	if o.detach {
		return o.detached(ctx)
	}
	report, err := newReporter()
	if err != nil {
		return err
	}
	err = o.supervise(ctx, report)
	if errors.Is(err, cli.ErrInterrupted) && report.pipe == nil {
		return nil // Ctrl-C during startup is a normal stop
	}
	return report.failure(err)
}

// supervise runs the cluster. It holds the lock from before it reads the directory until all
// processes have exited.
func (o *upOptions) supervise(ctx context.Context, report *reporter) error {
	log := o.logging.DaemonLogger(os.Stderr).With("cluster", o.dir)
	lock, err := clusterdir.Lock(o.dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	file, err := o.prepare()
	if err != nil {
		clusterdir.RemoveUnused(o.dir)
		return err
	}
	children, err := o.children(file)
	if err != nil {
		return err
	}
	if err := formatDeleted(ctx, o.dir, children); err != nil {
		return err
	}
	local := localauth.New(o.dir, file)
	if err := local.Bootstrap(o.secure); err != nil {
		return err
	}
	local.Register()
	defer local.Unregister()
	probe := &supervisor.Probe{Cluster: local}
	s := supervisor.New(o.dir, file, children, probe.Ready, !o.noRestart, log)
	return s.Run(ctx, func() {
		probe.Close()
		current := file.Settings
		current.Replicas = cmp.Or(int(probe.Policy.Replicas), current.Replicas)
		summary := o.summary(current, file.WebURL(), local.Secure(), file.MasterAddresses()...)
		if !render.IsPlain(probe.Policy) {
			summary += fmt.Sprintf("  policy:  %v\n", probe.Policy)
		}
		report.ready(summary + "  access:  " + local.AccessText(probe.Mode) + "\n")
	})
}

// children describes the processes of the cluster, in starting order.
func (o *upOptions) children(f *clusterdir.File) ([]*supervisor.Child, error) {
	s, masters := f.Settings, strings.Join(f.MasterAddresses(), ",")
	var children []*supervisor.Child
	var missing error
	add := func(role string, index int, address, program string, args ...string) {
		path, err := findProgram(program)
		missing = errors.Join(missing, err)
		children = append(children, &supervisor.Child{
			Process: proc.Process{Role: role, Index: index, Address: address, Log: clusterdir.LogPath(o.dir, role, index)},
			Env:     localauth.New(o.dir, f).Environment(role, index),
			Argv:    append(append([]string{path}, args...), o.logging.Args()...),

			ServesHTTP: o.http != httpOff,
		})
	}
	for _, m := range f.Masters {
		add(proc.RoleMaster, m.Index, m.Address, "distrifs-master", "--dir", clusterdir.MasterDir(o.dir, m.Index), "--listen", m.Address,
			"--replicas", strconv.Itoa(s.Replicas), "--min-replicas", strconv.Itoa(s.MinReplicas()), "--chunk-size", s.ChunkSize.String())
	}
	for n, address := range f.ChunkserverAddresses() {
		add(proc.RoleChunkserver, n, address, "distrifs-chunkd", "--dir", clusterdir.ChunkserverDir(o.dir, n), "--master", masters, "--listen", address,
			"--host", filepath.Base(clusterdir.ChunkserverDir(o.dir, n)))
	}
	if o.mount != "" {
		add(proc.RoleMount, 0, o.mount, "distrifs-mount", "-f", masters, o.mount)
	}
	return children, missing
}

func (o *upOptions) summary(s clusterdir.Settings, web string, secure bool, masters ...string) string {
	var b strings.Builder
	replicas := english.Plural(s.Replicas, "replica", "") + " per chunk"
	if s.Replicas > s.Chunkservers {
		replicas = fmt.Sprintf("too few for %d replicas per chunk", s.Replicas)
	}
	list := strings.Join(masters, ",")
	fmt.Fprintf(&b, "DistriFS is up: %s on %s, %s, %s, data in %s\n", english.PluralWord(len(masters), "master", ""), list, english.Plural(s.Chunkservers, "chunkserver", ""), replicas, printable.Name(o.dir))
	quotedMaster, quotedDir := "", ""
	defaultDir, _ := clusterdir.FindDefault()
	if list != clusterdir.DefaultMaster && (o.dir != defaultDir || s.Port != clusterdir.DefaultPort) {
		quotedMaster = " --master " + printable.Word(list)
	}
	if o.dir != defaultDir {
		quotedDir = " --dir " + printable.Word(o.dir)
	}
	if o.mount != "" {
		fmt.Fprintf(&b, "  mount:   %s\n", printable.Name(o.mount))
	}
	if web != "" && secure {
		fmt.Fprintf(&b, "  web:     %s, after 'distrifs%s web login'\n", web, quotedMaster)
	} else if web != "" {
		fmt.Fprintf(&b, "  web:     %s\n", web)
	}
	fmt.Fprintf(&b, "  status:  distrifs%s status\n  stop:    distrifs down%s\n", quotedMaster, quotedDir)
	return b.String()
}

// findProgram looks next to this executable, then in PATH.
func findProgram(name string) (string, error) {
	if self, err := os.Executable(); err == nil {
		beside := filepath.Join(filepath.Dir(self), name)
		if info, err := os.Stat(beside); err == nil && info.Mode().IsRegular() {
			return beside, nil
		}
	}
	path, err := exec.LookPath(name)
	if err != nil {
		return "", fmt.Errorf("%s: not found next to distrifs or in PATH; run 'make build' or 'make install'", name)
	}
	return filepath.Abs(path)
}
