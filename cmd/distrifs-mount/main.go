package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"time"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/cmd/internal/monitor"
	"github.com/distrifs/distrifs/cmd/internal/sysmon"
	"github.com/distrifs/distrifs/cmd/internal/version"
	"github.com/distrifs/distrifs/fusefs"
)

func main() {
	cli.FitBuffers()
	if helper := helperOf(os.Args[0]); helper != nil {
		os.Exit(runHelper(helper))
	}
	cmd, _ := newCommand(os.Args[1:])
	cli.Main(cmd)
}

// newCommand describes the program. args are what a process in the background is
// started with.
func newCommand(args []string) (*cobra.Command, *settings) {
	cmd := &cobra.Command{
		Use:  "distrifs-mount MASTER[:/SUBDIR] MOUNTPOINT",
		Args: cli.Args(2, 2),
		Long: `Mount a DistriFS cluster, or one of its directories, on MOUNTPOINT. MASTER is HOST[:PORT],
or a comma-separated list for a group of masters; the default port is 9420. The command
returns once the mount is ready and keeps serving it in the background, or stays in the
foreground with -f. A dead mount left by a crash is replaced.

Root needs no other software; other users need fusermount3 from the fuse3 package. A mount
made by root is accessible to all users and honours setuid bits and device files by
default. A mount made by another user does not honour them, and needs user_allow_other in
/etc/fuse.conf to be accessible to others. Permissions are always checked.

To unmount, run umount (or fusermount3 -u), or send SIGTERM or SIGINT. Buffered writes are
flushed first. A background mount logs to syslog or the journal, unless --log-file is set.
SIGHUP reopens the log.

Mount options (-o):
  ro, rw, [no]exec, [no]suid, [no]dev, [no]diratime, [no]symfollow, [no]lazytime,
  context=LABEL, allow_other, default_permissions
                       as in mount(8) and mount.fuse(8)
  relatime, noatime, strictatime
                       when access times are updated (default relatime)
  hard, soft           wait forever for unreachable servers, or fail after io-timeout
  sync                 make writes and directory changes durable before the call returns
  dirsync              make directory changes durable before the call returns
  auto_unmount         remove the mount if its process is killed
  inode32              32-bit inode numbers and directory offsets, for old 32-bit programs
  local_locks          keep file locks local to this mount
  no-leases            cache metadata for 1s instead of holding leases
  no-short-circuit     use TCP even for servers on this host
  cache-new-files      faster reads, slower writes on the descriptor that created a file
  strict-direct        an O_DIRECT write returns only when every replica has it
  credentials=DIR      the credentials for a secure cluster, from 'distrifs join'
  fsname=NAME, subtype=NAME
                       source and type shown in the mount table
  debug                log every FUSE request
  config=FILE          read settings from FILE, like --config
  FLAG=VALUE           a flag listed below, such as io-timeout=5m or http=127.0.0.1:9432
Options meant for mount(8) itself (_netdev, nofail, x-*) are ignored. Any other option is
an error.

Installed as mount.distrifs, mount.fuse.distrifs or umount.fuse.distrifs, this program acts
as the helper for mount(8) or umount(8).`,
		Example: `distrifs-mount localhost:9420 /mnt/distrifs
distrifs-mount -o ro,noatime,io-timeout=5m master.example:9420:/projects /mnt/projects
distrifs-mount m1,m2,m3:/projects /mnt/projects
distrifs-mount -f --log-level debug localhost /mnt/distrifs
umount /mnt/distrifs`,
	}
	s := newSettings(cmd.Flags())
	cli.AcceptSpellings(cmd.Flags()) // a remount sets flags without executing the command
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error { return failBackground(s.loadConfig(cmd)) }
	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		p, err := s.plan(names[0], names[1])
		if err != nil {
			return failBackground(err)
		}
		if *s.foreground || inBackground() {
			return s.serve(cmd.Context(), p)
		}
		return background(cmd.Context(), args, p.mountpoint)
	}
	return cmd, s
}

// serve mounts, and returns when the mount has ended.
func (s *settings) serve(ctx context.Context, p plan) (err error) {
	ready := takeReadyPipe()
	defer func() { ready.failed(err) }()
	log, finishLog, err := s.openLog(p.options.Debug, ready.pipe != nil, p.mountpoint)
	if err != nil {
		return err
	}
	defer func() { finishLog(err) }()
	if err := ready.leaveFolder(); err != nil {
		return err
	}
	dismissUnmounter, err := s.startUnmounter(p.mountpoint)
	if err != nil {
		return err
	}
	defer dismissUnmounter()
	endpoints, err := s.http.Start(log)
	if err != nil {
		return err
	}
	defer endpoints.Close()
	p.options.Logger, p.options.Metrics = log, endpoints.Registry()
	defer runtime.KeepAlive(tuneMemory(p.options.MemoryLimit, log))
	if err := sysmon.Relax(ctx); err != nil {
		log.Debug("cannot set timer slack", "error", err)
	}
	go func() {
		if err := populateProgram(); err != nil {
			log.Debug("cannot preload the executable", "error", err) // before Linux 5.14
		}
		populateHeap()
	}()
	c, err := s.dial(ctx, p, log)
	if err != nil {
		return err
	}
	server, err := fusefs.Mount(c, p.mountpoint, p.options)
	if err != nil {
		return errors.Join(err, c.Close())
	}
	log.Info("mounted", "source", p.options.FSName, "mountpoint", server.Mountpoint(), "version", version.Current().ID())
	endpoints.Started(monitor.Service{Ready: readiness(server, c)})
	go func() { // the next mount may need the port while this one still flushes
		<-server.Ended()
		endpoints.Close()
	}()
	ready.ok()
	return end(ctx, server, c, log)
}

// end waits for the end of the mount, or brings it about, and saves what was written.
func end(ctx context.Context, server *fusefs.Server, c *client.Client, log *slog.Logger) error {
	select {
	case <-server.Ended():
		log.Info("unmounted")
	case <-ctx.Done():
		log.Info("unmounting", "cause", context.Cause(ctx))
		if err := unmount(server); err != nil {
			// Programs still use it. What they have written is saved below; their
			// descriptors die with this process.
			log.Warn("mount is busy; detaching it", "error", err)
			if err := server.Detach(); err != nil {
				log.Error("cannot detach the mount", "error", err)
			}
		}
	}
	if err := c.Close(); err != nil {
		return fmt.Errorf("%s was unmounted, but some written data could not be flushed: %w", server.Mountpoint(), err)
	}
	return nil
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

func (s *settings) dial(ctx context.Context, p plan, log *slog.Logger) (*client.Client, error) {
	host, err := os.Hostname()
	if err != nil {
		host = "unknown host"
	}
	return client.Dial(ctx, p.from.master, client.Options{
		Name:           fmt.Sprintf("%s pid %d mount %s", host, os.Getpid(), p.mountpoint),
		Subfolder:      p.from.folder,
		Credentials:    s.credentials.String(),
		DialTimeout:    *s.dialTimeout,
		IOTimeout:      s.effectiveIOTimeout(),
		ReadAhead:      int64(*s.readAhead),
		WriteBuffer:    s.effectiveWriteBuffer(),
		MemoryLimit:    p.options.MemoryLimit,
		KeepSetIDs:     true, // the kernel says which writes take them away
		NoLeases:       p.options.NoLeases,
		NamesBehind:    !p.options.DirSync,
		NoShortCircuit: p.options.NoShortCircuit,
		Logger:         log,

		PermissionsChecked: true, // by the kernel
	})
}
