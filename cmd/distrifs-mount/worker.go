package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/cmd/internal/machine"
	"github.com/distrifs/distrifs/cmd/internal/monitor"
	"github.com/distrifs/distrifs/cmd/internal/sysmon"
	"github.com/distrifs/distrifs/cmd/internal/version"
	"github.com/distrifs/distrifs/fusefs"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/iothread"
	"github.com/distrifs/distrifs/internal/keeper"
	"github.com/distrifs/distrifs/internal/logpaths"
	"github.com/distrifs/distrifs/internal/logqueue"
	"github.com/distrifs/distrifs/internal/ownmount"
	"github.com/distrifs/distrifs/internal/succession"
)

// runStarted runs a process that package keeper has started, and returns its exit status. It reads
// only its arguments. Its starter reports its errors.
func runStarted(role keeper.Role) int {
	_ = iothread.Enable() // it needs /proc, and the cache works without it
	nameProcess()
	os.Unsetenv("PWD") // os.Getwd would look at it, and an older keeper leaves it pointing anywhere
	ctx, stop := cli.SignalContext(context.Background())
	defer stop()
	w, err := keeper.Join()
	if err == nil {
		ownmount.Avoid(w.Points())
		err = runRole(ctx, role, w)
	}
	if w.Report(err); err != nil {
		return 1
	}
	return 0
}

// nameProcess restores the name of a process that was run through /proc.
func nameProcess() { _ = os.WriteFile("/proc/self/comm", []byte("distrifs-mount"), 0) }

func runRole(ctx context.Context, role keeper.Role, w *keeper.Worker) error {
	s := newSettings(pflag.NewFlagSet("distrifs-mount", pflag.ContinueOnError))
	cli.AcceptSpellings(s.flags)
	if err := s.flags.Parse(os.Args[1:]); err != nil {
		return err
	}
	if s.flags.NArg() != 2 {
		return errors.New("a worker needs a source and a mount point")
	}
	p, err := s.plan(s.flags.Arg(0), s.flags.Arg(1))
	if err != nil {
		return err
	}
	background := os.Getenv(keeperVariable) == backgroundKeeper
	log, finishLog, err := s.openLog(p.options.Debug, background, p.mountpoint)
	if err != nil && role != keeper.First { // better no log file than no mount
		*s.logFile = ""
		log, finishLog, err = s.openLog(p.options.Debug, background, p.mountpoint)
	}
	if err != nil {
		return err
	}
	if role == keeper.Keeper {
		err = s.standIn(ctx, w, p.mountpoint, log)
		finishLog(err)
		return err
	}
	defer finishLog(nil)
	log = logpaths.Wrap(log)
	p.options.Logger = log
	return (&worker{settings: s, plan: p, role: role, keeper: w, log: log}).run(ctx)
}

// worker is the process that serves a mount.
type worker struct {
	*settings
	plan   plan
	role   keeper.Role
	keeper *keeper.Worker
	log    *slog.Logger

	mount     fusefs.Succession
	endpoints *monitor.Server
}

// run returns when the mount has ended or a successor has taken over.
func (w *worker) run(ctx context.Context) error {
	defer runtime.KeepAlive(tuneMemory(w.plan.options.MemoryLimit, w.log))
	boottime.UseKernelTimers()
	server, err := w.start(keeper.Starting(ctx))
	defer w.endpoints.Close()
	if err != nil {
		return err
	}
	c := w.mount.Client.Client()
	w.warnOfCache(c)
	if err := sysmon.Relax(ctx); err != nil {
		w.log.Debug("cannot set timer slack", "error", err)
	}
	go func() {
		if err := populateProgram(); err != nil {
			w.log.Debug("cannot preload the executable", "error", err) // before Linux 5.14
		}
		populateHeap()
	}()
	w.endpoints.Started(monitor.Service{Ready: readiness(server, c)})
	switch os.Getenv(keeperVariable) {
	case foregroundKeeper:
		go w.keeper.Follow()
	case backgroundKeeper:
		_, _ = unix.Setsid() // only now; see background.go
		go w.keeper.Rekeep(w.workerCommand(os.Args[1:], w.log))
	default: // the mount is another program's to end, so a signal is meant for this process alone
		context.AfterFunc(ctx, func() {
			w.log.Info("told to stop; handing the mount over to a new worker")
			w.keeper.Retire()
		})
		ctx = context.WithoutCancel(ctx)
	}
	w.keeper.Report(nil)
	serving, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		<-server.Ended()
		w.endpoints.Close() // the next mount may need the port while this one still flushes
		cancel()
	}()
	if w.keeper.Serve(serving, w.mount.HandOver) {
		return nil
	}
	stalled := w.boundShutdown(ctx, c)
	if err = w.end(server, c); stalled() {
		err = fmt.Errorf("%s was unmounted, but some written data could not be flushed: the servers saved nothing for %v "+
			"after the mount was told to stop; 'umount -l' would have waited for them", server.Mountpoint(), hooks.StallTime)
	}
	w.keeper.End(err)
	return err
}

// start mounts, or takes the mount over.
func (w *worker) start(ctx context.Context) (server *fusefs.Server, err error) {
	store, from, err := w.keeper.TakeOver(ctx, func() error { return w.prove(ctx) })
	if err != nil {
		return nil, err
	}
	if w.role == keeper.First {
		if w.endpoints, err = w.http.Start(w.log); err != nil {
			return nil, err
		}
	} else {
		w.endpoints = w.http.StartWhenFree(w.log) // a killed predecessor may still hold the port
	}
	w.plan.options.Metrics = w.endpoints.Registry()
	program := w.workerCommand(nil, w.log).Program
	w.mount = fusefs.Succession{
		Store: store, Program: fmt.Sprintf("%s %s (pid %d)", program, version.Current().ID(), os.Getpid()),
		Restart: func(ctx context.Context) error {
			err := cmp.Or(w.keeper.Replace(ctx, w.workerCommand(os.Args[1:], w.log)), errors.New(program+" did not take the mount"))
			w.log.Error("the restart has failed", "error", err)
			return err
		},
	}
	opts := w.clientOptions()
	opts.CacheFS = w.cacheDisk()
	if w.mount.Client, err = hooks.NewSuccession(w.plan.from.master, opts, store); err != nil {
		return nil, err
	}
	w.cacheMasters()
	if node := os.Getenv(succession.ClaimVariable); node != "" && !w.plan.options.ReadOnly {
		w.mount.Client.Claim(node, func(err error) {
			w.keeper.End(err) // the keepers let go, and the kernel fails all calls
			logqueue.Exit(1)
		})
	}
	if w.role != keeper.First {
		device, err := w.keeper.Device()
		if err == nil {
			server, err = w.mount.Inherit(device, from, w.plan.options, w.keeper.Begin)
		}
		if err == nil {
			w.log.Info("took over the mount", "after_crash", from == nil, "worker", os.Getpid(), "version", version.Current().ID())
		}
		return server, err
	}
	if err := w.mount.Client.Connect(ctx); err != nil {
		return nil, err
	}
	if err := cacheError(w.mount.Client.Client()); errors.Is(err, errNotLocal) {
		return nil, errors.Join(err, w.mount.Client.Client().Close())
	}
	if server, err = w.mount.Mount(w.plan.mountpoint, w.plan.options, w.keeper.Deposit); err != nil {
		return nil, errors.Join(err, w.mount.Client.Client().Close())
	}
	avoidNewMount(w.keeper.Mount)
	w.log.Info("mounted", "source", w.plan.options.FSName, "mountpoint", server.Mountpoint(), "version", version.Current().ID())
	return server, nil
}

// prove fails unless this program fits the mount and reaches the master.
func (w *worker) prove(ctx context.Context) error {
	kernel, err := w.keeper.Kernel()
	if err == nil {
		err = w.mount.CheckKernel(kernel, w.plan.options)
	}
	if err != nil {
		return err
	}
	contact, err := w.keeper.Contact()
	if err != nil {
		return err
	}
	store, err := succession.ForTrial(contact)
	if err != nil {
		return err
	}
	opts := w.clientOptions()
	opts.Subfolder, opts.NoLeases = "", true // the directory may have been renamed
	opts.CacheDir, opts.CacheSize = "", 0
	trial, err := hooks.NewSuccession(w.plan.from.master, opts, store)
	if err == nil {
		err = trial.Connect(ctx)
	}
	if err != nil {
		return err
	}
	return trial.Client().Close()
}

// end unmounts unless that was done from outside, and saves what was written.
func (w *worker) end(server *fusefs.Server, c *client.Client) error {
	select {
	case <-server.Ended():
		w.log.Info("unmounted")
	default:
		w.log.Info("unmounting")
		if err := unmount(server); err != nil {
			// Programs still use it. What they have written is saved below; their
			// descriptors die with this process.
			w.log.Warn("mount is busy; detaching it", "error", err)
			if err := server.Detach(); err != nil {
				w.log.Error("cannot detach the mount", "error", err)
			}
		}
	}
	if err := cmp.Or(c.Close(), w.mount.Losses()); err != nil {
		return fmt.Errorf("%s was unmounted, but some written data could not be flushed: %w", server.Mountpoint(), err)
	}
	return nil
}

// boundShutdown makes a hard mount give up on silent servers once it has been told to stop. One that was
// only unmounted waits for them, as does one that another program keeps. The result tells whether it has
// given up.
func (w *worker) boundShutdown(ctx context.Context, c *client.Client) (stalled func() bool) {
	var gaveUp atomic.Bool
	if w.isHard() && os.Getenv(keeperVariable) != "" {
		go func() { // until the process ends
			w.keeper.AwaitStop(ctx)
			gaveUp.Store(hooks.Mount(c).AwaitStall(context.Background()))
			hooks.Mount(c).Abort()
		}()
	}
	return gaveUp.Load
}

// unmountWait is how long the kernel gets to end the connection after an unmount.
const unmountWait = 5 * time.Second

// unmount does not wait for good: a bind mount, or a copy of the mount in a container, keeps the
// connection open. The caller then saves what was written, as for any mount that is in use.
func unmount(server *fusefs.Server) error {
	done := make(chan error, 1)
	go func() { done <- server.Unmount() }()
	select {
	case err := <-done:
		return err
	case <-time.After(unmountWait):
		return errors.New("a bind mount or another mount namespace may still hold it")
	}
}

func (w *worker) clientOptions() client.Options {
	host, err := os.Hostname()
	if err != nil {
		host = "unknown host"
	}
	p := &w.plan
	return client.Options{
		Name:           fmt.Sprintf("%s pid %d mount %s", host, cmp.Or(w.keeper.KeeperPID(), os.Getpid()), p.mountpoint),
		Subfolder:      p.from.folder,
		Credentials:    w.credentials.String(),
		DialTimeout:    *w.dialTimeout,
		IOTimeout:      w.effectiveIOTimeout(),
		MemoryLimit:    cmp.Or(p.options.MemoryLimit, machine.RAM()),
		CacheDir:       w.cacheDir.String(),
		CacheSize:      w.effectiveCacheSize(),
		KeepSetIDs:     true, // the kernel says which writes take them away
		NoLeases:       p.options.NoLeases,
		NamesBehind:    !p.options.DirSync,
		NoShortCircuit: p.options.NoShortCircuit,
		Logger:         w.log,

		PermissionsChecked: true, // by the kernel
	}
}
