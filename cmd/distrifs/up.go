//go:build linux

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"
)

const (
	defaultDir = "/tmp/distrifs"
	maxChunkd  = 256 // chunkservers on one machine
)

// reportFD names the environment variable with the descriptor on which a detached
// supervisor reports to the process that started it.
const reportFD = "DISTRIFS_REPORT_FD"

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

func upCommand() *cobra.Command {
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

Without --secure the cluster is open: every user of this machine has full access to it. A
secure cluster stays secure, and this user's commands and mounts find its credentials.`,
		Example: `distrifs up --detach --mount /mnt/distrifs
distrifs up --detach --secure --masters 3
distrifs up --dir /srv/two --mount /mnt/two --port 9520 --chunkservers 5`,
	}
	o := &upOptions{flags: c.Flags()}
	o.flags.StringVar(&o.dir, "dir", defaultDir, "`directory` for the cluster's data and logs")
	o.flags.StringVar(&o.mount, "mount", "", "mount the cluster on this `directory`; by default only the servers start")
	o.flags.IntVar(&o.masters, "masters", 1, "number of masters; 3 survive the loss of one, 5 of two")
	o.flags.IntVar(&o.chunkservers, "chunkservers", 3, "number of chunkservers")
	o.flags.IntVar(&o.replicas, "replicas", 3, "replicas per chunk of a new cluster; 'distrifs policy set :/' changes it later")
	o.chunkSize = cli.SizeFlag(o.flags, "chunk-size", proto.DefaultChunkSize, "chunk size, a power of two from 1MiB to 1GiB")
	o.flags.IntVar(&o.port, "port", defaultPort, "master port on 127.0.0.1; chunkservers and other masters use the following ports")
	o.flags.StringVar(&o.http, "http", "", "`address` (host:port) of the first master's web page and metrics; by default every process gets a free port on 127.0.0.1; 'none' turns them all off")
	o.flags.BoolVar(&o.secure, "secure", false, "create a secure cluster, with the administrator's credentials in DIR/credentials")
	o.flags.BoolVar(&o.detach, "detach", false, "run in the background; return once the cluster is ready")
	o.flags.BoolVar(&o.noRestart, "no-restart", false, "do not restart processes that exit")
	o.logging = cli.LogFlags(o.flags)
	c.RunE = cli.Run(func(ctx context.Context, _ []string) error { return o.run(ctx) })
	return c
}

func (o *upOptions) run(ctx context.Context) error {
	dir, err := filepath.Abs(o.dir)
	if err != nil {
		return err
	}
	o.dir = dir
	if err = refuseNameClash(dir); err == nil {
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
	if o.detach {
		return o.detached(ctx)
	}
	report, err := newReporter()
	if err != nil {
		return err
	}
	err = o.supervise(ctx, report)
	if errors.Is(err, cli.ErrInterrupted) && report.pipe == nil {
		return nil // Ctrl-C before it was up: everything is down again, as asked
	}
	return report.failure(err)
}

// supervise holds the cluster's lock from before the first look at its folder
// until nothing runs any more.
func (o *upOptions) supervise(ctx context.Context, report *reporter) error {
	log := o.logging.DaemonLogger(os.Stderr).With("cluster", o.dir)
	lock, err := lockDir(o.dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	file, err := o.prepare()
	if err != nil {
		forget(o.dir)
		return err
	}
	children, err := o.children(file)
	if err != nil {
		return err
	}
	local := localCluster{o.dir, file}
	if err := local.found(o.secure); err != nil {
		return err
	}
	local.register()
	defer local.unregister()
	probe := &probe{cluster: local}
	s := newSupervisor(o.dir, file, children, probe.answers, !o.noRestart, log)
	return s.run(ctx, func() {
		probe.close()
		current := file.Settings
		current.Replicas = cmp.Or(int(probe.policy.Replicas), current.Replicas)
		summary := o.summary(current, file.webURL(), file.masterAddresses()...)
		if !isPlain(probe.policy) {
			summary += fmt.Sprintf("  policy:  %v\n", probe.policy)
		}
		report.ready(summary + "  access:  " + local.accessText(probe.mode) + "\n")
	})
}

// forget removes what a start that was refused has made in a folder that holds no
// cluster; nothing else is touched. The lock is held.
func forget(dir string) {
	if _, err := os.Lstat(clusterFilePath(dir)); !errors.Is(err, fs.ErrNotExist) {
		return
	}
	for _, name := range []string{"lock", "log/supervisor.log"} {
		_ = syscall.Unlink(filepath.Join(dir, name))
	}
	_ = removeIfEmpty(filepath.Join(dir, "log"))
	_ = removeIfEmpty(dir)
}

// lockDir makes this process the only one that starts or stops the cluster.
func lockDir(dir string) (lock interface{ Close() error }, err error) {
	lock, err = disk.OS.Lock(filepath.Join(dir, "lock"))
	if !errors.Is(err, proto.InUse) {
		return lock, err
	}
	if file, readErr := readClusterFile(dir); readErr == nil && file.Supervisor != nil {
		return nil, fmt.Errorf("%s: cluster is already up (supervisor pid %d); stop it with 'distrifs down --dir %s' or choose another --dir", dir, file.Supervisor.Pid, dir)
	}
	return nil, err
}

// prepare settles what the cluster is, ends what an earlier supervisor left, and
// writes cluster.json with ourselves as its supervisor.
func (o *upOptions) prepare() (*clusterFile, error) {
	file, err := readClusterFile(o.dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		file = &clusterFile{}
	case err != nil:
		return nil, err
	}
	file.recoverMasters(o.dir)
	oldPort := file.Settings.Port
	if file.Settings, err = o.settle(file.Settings); err != nil {
		return nil, err
	}
	if err := o.settleMasters(file, oldPort); err != nil {
		return nil, err
	}
	if err := o.settleSecurity(file); err != nil {
		return nil, err
	}
	if err := takeDown(file); err != nil {
		return nil, err
	}
	if o.mount != "" {
		if o.mount, err = checkMountpoint(o.mount); err != nil {
			return nil, err
		}
	}
	if err := checkPorts(file); err != nil {
		return nil, err
	}
	if err := o.settleHTTP(file); err != nil {
		return nil, err
	}
	if file.Boot, err = bootID(); err != nil {
		return nil, err
	}
	self := process{Role: "supervisor", Pid: os.Getpid(), Address: o.dir}
	self.Started, _ = startTime(self.Pid)
	file.Supervisor, file.Processes = &self, nil
	return file, file.write(o.dir)
}

// settle merges the flags with the settings of an existing cluster: a flag that
// was given must agree with what cannot change any more.
func (o *upOptions) settle(old settings) (settings, error) {
	now := settings{Port: o.port, Chunkservers: o.chunkservers, Replicas: o.replicas, ChunkSize: *o.chunkSize}
	if old != (settings{}) {
		if !o.flags.Changed("port") {
			now.Port = old.Port
		}
		if !o.flags.Changed("chunkservers") {
			now.Chunkservers = old.Chunkservers
		}
		refuse := func(flag string, is, wanted any) error {
			return fmt.Errorf("--%s %v: the existing cluster in %s has %v; omit the flag or create a new cluster with another --dir", flag, wanted, o.dir, is)
		}
		switch {
		case now.Chunkservers < old.Chunkservers:
			return old, refuse("chunkservers", old.Chunkservers, now.Chunkservers)
		case o.flags.Changed("replicas") && now.Replicas != old.Replicas:
			return old, refuse("replicas", old.Replicas, now.Replicas)
		case o.flags.Changed("chunk-size") && now.ChunkSize != old.ChunkSize:
			return old, refuse("chunk-size", old.ChunkSize, now.ChunkSize)
		}
		now.Replicas, now.ChunkSize = old.Replicas, old.ChunkSize
	} else if !o.flags.Changed("replicas") {
		now.Replicas = min(now.Replicas, now.Chunkservers)
	}
	return now, now.check()
}

func (s settings) check() error {
	switch {
	case s.Chunkservers < 1 || s.Chunkservers > maxChunkd:
		return cli.Usagef("--chunkservers %d: must be between 1 and %d", s.Chunkservers, maxChunkd)
	case s.Replicas < 1:
		return cli.Usagef("--replicas %d: must be at least 1", s.Replicas)
	case s.minReplicas() > s.Chunkservers:
		return cli.Usagef("--replicas %d: writes would fail with --chunkservers %d; at least %d are needed", s.Replicas, s.Chunkservers, s.minReplicas())
	case s.ChunkSize < proto.MinChunkSize || s.ChunkSize > proto.MaxChunkSize || s.ChunkSize&(s.ChunkSize-1) != 0:
		return cli.Usagef("--chunk-size %v: must be a power of two from %v to %v", s.ChunkSize, cli.Size(proto.MinChunkSize), cli.Size(proto.MaxChunkSize))
	case s.Port < 1 || s.Port+s.Chunkservers > 65535:
		return cli.Usagef("--port %d: must be between 1 and %d", s.Port, 65535-s.Chunkservers)
	}
	return nil
}

// minReplicas is how many replicas a write has to reach.
func (s settings) minReplicas() int { return min(2, s.Replicas) }

// address of the server that listens n ports behind the master.
func (s settings) address(n int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(s.Port+n)) }

// checkPorts finds a port in use before anything is started.
func checkPorts(f *clusterFile) error {
	s, addresses := f.Settings, append(f.masterAddresses(), f.chunkserverAddresses()...)
	for _, address := range addresses {
		l, err := net.Listen("tcp", address)
		if err != nil {
			if slices.ContainsFunc(f.Masters, func(m localMaster) bool { return m.Index > 0 && !m.Joining }) {
				return fmt.Errorf("%w; free that port, because a group of masters cannot move", err)
			}
			return fmt.Errorf("%w; choose another --port (the cluster needs ports %d to %d)", err, s.Port, s.Port+len(addresses)-1)
		}
		l.Close()
	}
	return nil
}

// children describes the processes of the cluster, in starting order.
func (o *upOptions) children(f *clusterFile) ([]*child, error) {
	s, masters := f.Settings, strings.Join(f.masterAddresses(), ",")
	var children []*child
	var missing error
	add := func(role string, index int, address, program string, args ...string) {
		path, err := findProgram(program)
		missing = errors.Join(missing, err)
		children = append(children, &child{
			process: process{Role: role, Index: index, Address: address, Log: logPath(o.dir, role, index)},
			env:     localCluster{o.dir, f}.environment(role, index),
			argv:    append(append([]string{path}, args...), o.logging.Args()...),

			servesHTTP: o.http != httpOff,
		})
	}
	for _, m := range f.Masters {
		add(roleMaster, m.Index, m.Address, "distrifs-master", "--dir", masterDir(o.dir, m.Index), "--listen", m.Address,
			"--replicas", strconv.Itoa(s.Replicas), "--min-replicas", strconv.Itoa(s.minReplicas()), "--chunk-size", s.ChunkSize.String())
	}
	for n, address := range f.chunkserverAddresses() {
		add(roleChunkserver, n, address, "distrifs-chunkd", "--dir", chunkserverDir(o.dir, n), "--master", masters, "--listen", address,
			"--host", filepath.Base(chunkserverDir(o.dir, n)))
	}
	if o.mount != "" {
		add(roleMount, 0, o.mount, "distrifs-mount", "-f", masters, o.mount)
	}
	return children, missing
}

func (o *upOptions) summary(s settings, web string, masters ...string) string {
	var b strings.Builder
	replicas := english.Plural(s.Replicas, "replica", "") + " per chunk"
	if s.Replicas > s.Chunkservers {
		replicas = fmt.Sprintf("too few for %d replicas per chunk", s.Replicas)
	}
	list := strings.Join(masters, ",")
	fmt.Fprintf(&b, "DistriFS is up: %s on %s, %s, %s, data in %s\n", english.PluralWord(len(masters), "master", ""), list, english.Plural(s.Chunkservers, "chunkserver", ""), replicas, o.dir)
	master, dir := "", ""
	if list != defaultMaster && (o.dir != defaultDir || s.Port != defaultPort) {
		master = " --master " + list
	}
	if o.dir != defaultDir {
		dir = " --dir " + o.dir
	}
	if o.mount != "" {
		fmt.Fprintf(&b, "  mount:   %s\n", o.mount)
	}
	if web != "" {
		fmt.Fprintf(&b, "  web:     %s\n", web)
	}
	fmt.Fprintf(&b, "  status:  distrifs%s status\n  stop:    distrifs down%s\n", master, dir)
	return b.String()
}

// detached runs the same command in the background and waits for its report.
func (o *upOptions) detached(ctx context.Context) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	logName := filepath.Join(o.dir, "log", "supervisor.log")
	log, _, err := openLog(logName)
	if err != nil {
		return err
	}
	defer log.Close()
	read, write, err := os.Pipe()
	if err != nil {
		return err
	}
	defer read.Close()
	cmd := exec.Command(self, append(os.Args[1:], "--detach=false")...)
	cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = log, log, []*os.File{write}
	cmd.Env = append(os.Environ(), reportFD+"=3")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	err = cmd.Start()
	write.Close()
	if err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { cmd.Process.Signal(syscall.SIGTERM) })
	defer stop()
	var message report
	if err := json.NewDecoder(read).Decode(&message); err != nil {
		return fmt.Errorf("the supervisor exited unexpectedly: %v; see %s", cmd.Wait(), logName)
	}
	if message.Ready {
		fmt.Print(message.Text)
		return nil
	}
	cmd.Wait()
	return message.failure(os.Stderr)
}

// report is what a supervisor tells whoever waits for it, as one JSON object.
type report struct {
	Ready bool
	Text  string   // the summary, or the error
	Log   string   // of the process that failed
	Tail  []string // its last lines
}

// failure prints the log's end and gives the error.
func (r report) failure(w *os.File) error {
	if len(r.Tail) > 1 {
		fmt.Fprintf(w, "last lines of %s:\n  %s\n", r.Log, strings.Join(r.Tail, "\n  "))
	}
	return errors.New(r.Text)
}

// reporter sends the report through the pipe of a detached start, or prints it.
type reporter struct{ pipe *os.File }

func newReporter() (*reporter, error) {
	text := os.Getenv(reportFD)
	if text == "" {
		return &reporter{}, nil
	}
	fd, err := strconv.Atoi(text)
	if err != nil {
		return nil, fmt.Errorf("%s=%s: %w", reportFD, text, err)
	}
	syscall.CloseOnExec(fd) // or the children would keep it open
	os.Unsetenv(reportFD)
	return &reporter{pipe: os.NewFile(uintptr(fd), "report")}, nil
}

func (r *reporter) ready(summary string) {
	if r.pipe == nil {
		fmt.Print(summary)
		return
	}
	r.send(report{Ready: true, Text: summary})
	r.pipe = nil
}

func (r *reporter) failure(err error) error {
	if err == nil {
		return nil
	}
	message := report{Text: cli.OneLine(err.Error())}
	var start *startError
	if errors.As(err, &start) {
		message.Log, message.Tail = start.Log, start.Tail
	}
	if r.pipe == nil {
		return message.failure(os.Stderr)
	}
	r.send(message)
	return err
}

// send fails only when whoever waited is gone; then nobody is left to tell.
func (r *reporter) send(message report) {
	if err := json.NewEncoder(r.pipe).Encode(message); err != nil {
		slog.Warn("cannot report the startup result to the parent process", "error", err)
	}
	r.pipe.Close()
}
