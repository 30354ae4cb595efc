package main

import (
	"cmp"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/cmd/internal/login"
	"github.com/distrifs/distrifs/internal/keeper"
	"github.com/distrifs/distrifs/internal/logqueue"
)

func main() {
	cli.FitBuffers()
	if role := keeper.Started(); role != "" {
		logqueue.Exit(runStarted(role))
	}
	if helper := helperOf(os.Args[0]); helper != nil {
		logqueue.Exit(runHelper(helper))
	}
	os.Args = append(os.Args[:1:1], withoutFuseDefaults(os.Args[1:])...)
	cmd, _ := newCommand(os.Args[1:])
	cli.Main(cmd)
}

// newCommand describes the program. args are what a process in the background is
// started with.
func newCommand(args []string) (*cobra.Command, *settings) {
	cmd := &cobra.Command{
		Use: "distrifs-mount MASTER[:/SUBDIR] MOUNTPOINT",
		Long: `Mount a DistriFS cluster, or one of its directories, on MOUNTPOINT. MASTER is HOST[:PORT],
or a comma-separated list for a group of masters; the default port is 9420. The command
returns once the mount is ready and keeps serving it in the background, or stays in the
foreground with -f. A dead mount on MOUNTPOINT is replaced.

A mount survives a crash of the process that serves it. 'distrifs-mount --restart MOUNTPOINT'
switches it to the program that is now installed, while programs keep their files and locks.

Root needs no other software; other users need fusermount3 from the fuse3 package. A mount
made by root is accessible to all users; another user's needs user_allow_other in
/etc/fuse.conf for that. Permissions are always checked. Set-ID bits and device files have
no effect, unless root mounts with -o suid,dev.

To unmount, run umount (or fusermount3 -u), or send SIGTERM or SIGINT. Buffered writes are
flushed first. A background mount logs to syslog or the journal, unless --log-file is set.
SIGHUP reopens the log.

Mount options (-o):
  ro, rw, [no]exec, [no]suid, [no]dev, [no]diratime, [no]symfollow, [no]lazytime,
  context=LABEL, allow_other, default_permissions
                       as in mount(8) and mount.fuse(8)
  relatime, noatime, strictatime
                       when access times are updated (default relatime)
  hard, soft           wait for unreachable servers without limit (default), or for io-timeout
  sync                 make writes and directory changes durable before the call returns
  dirsync              make directory changes durable before the call returns
  auto_unmount         remove the mount if all its processes are killed
  inode32              32-bit inode numbers and directory offsets, for old 32-bit programs
  idmap, noidmap       allow ID-mapped mounts of this one, or not (default: where possible)
  local_locks          keep file locks local to this mount
  no-leases            cache metadata for 1s instead of holding leases
  no-short-circuit     use TCP even for servers on this host
  cache-dir=DIR, cache-size=SIZE
                       keep the data that is read on a local disk; see 'distrifs warmup'
  async-close          close does not wait for the servers; fsync reports errors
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
distrifs-mount --restart /mnt/distrifs
umount /mnt/distrifs`,
	}
	s := newSettings(cmd.Flags())
	cli.MarkSettings(cmd.Flags(), "credentials", "foreground", "options", "sloppy", "hard", "dial-timeout", "io-timeout",
		"read-ahead", "write-buffer", "memory-limit", "cache-dir", "cache-size", "read-limit", "write-limit",
		"ops-limit", "log-file")
	cli.AcceptSpellings(cmd.Flags()) // a remount sets flags without executing the command
	cmd.Args = func(cmd *cobra.Command, names []string) error {
		if *s.restart {
			return checkRestart(cmd, names)
		}
		return cli.Args(2, 2)(cmd, names)
	}
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error { return failBackground(s.loadConfig(cmd)) }
	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		if *s.restart {
			return restart(cmd, names[0])
		}
		p, err := s.plan(names[0], names[1])
		if err == nil {
			err = s.refuseMistakenCache()
		}
		if err != nil {
			return failBackground(err)
		}
		noteProgram()
		if !inBackground() { // a warning still reaches the terminal
			login.Leave(cmd.Context(), p.mountpoint)
		}
		if *s.foreground || inBackground() {
			return s.keep(cmd.Context(), names[0], p)
		}
		resolved, _ := filepath.EvalSymlinks(p.mountpoint) // before it leads into the mount
		if err := background(cmd.Context(), args, p.mountpoint); err != nil {
			return err
		}
		recordNetdev(cmp.Or(resolved, p.mountpoint))
		return nil
	}
	return cmd, s
}
