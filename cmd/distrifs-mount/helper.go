package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/internal/cli"
)

// mount(8) and umount(8) call a program of their type's name, if there is one below
// /sbin: mount.TYPE SOURCE DIR [-sfnv] [-N NAMESPACE] [-o OPTIONS] [-t TYPE.SUBTYPE].
// This program plays that part under such a name.

// The exit codes of mount(8) and umount(8).
const (
	exitUsage       = 1 // also: not permitted
	exitSystem      = 2 // no process, no memory
	exitInterrupted = 8
	exitFailed      = 32
)

// helperOf gives the helper that a program of this name is; nil if it is none.
func helperOf(program string) *cobra.Command {
	switch name := filepath.Base(program); name {
	case "mount.distrifs", "mount.fuse.distrifs":
		return newMountHelper(name)
	case "umount.distrifs", "umount.fuse.distrifs":
		return newUmountHelper(name)
	case unmounterName:
		return newUnmounter()
	}
	return nil
}

// runHelper gives the exit code, behind one line on standard error if it is not 0.
func runHelper(cmd *cobra.Command) int {
	ctx, stop := cli.SignalContext(context.Background())
	defer stop()
	err := cli.Execute(ctx, cmd, os.Args[1:], os.Stdout, func(name string) (string, bool) {
		if name == "DISTRIFS_CONFIG" { // holds the settings of the mount, not of its helper
			return "", false
		}
		return os.LookupEnv(name)
	})
	var elsewhere *namespaceExit
	if errors.As(err, &elsewhere) {
		return elsewhere.code // it has said why
	}
	if err != nil {
		cli.PrintError(err)
	}
	return exitCode(ctx, err)
}

func exitCode(ctx context.Context, err error) int {
	switch {
	case err == nil:
		return 0
	case ctx.Err() != nil:
		return exitInterrupted
	case cli.IsUsage(err), errors.Is(err, unix.EPERM):
		return exitUsage
	case errors.Is(err, errStart):
		return exitSystem
	}
	return exitFailed
}

// mountCall is how mount(8) calls.
type mountCall struct {
	options                       *[]string
	sloppy, fake, verbose, noMtab *bool
	namespace, fstype             *string
}

func newMountHelper(name string) *cobra.Command {
	cmd := &cobra.Command{
		Use:  name + " MASTER[:/SUBDIR] MOUNTPOINT",
		Args: cli.Args(2, 2),
		Long: `The mount(8) helper for the filesystem types distrifs and fuse.distrifs. See
'distrifs-mount --help' for the mount options. A remount can change only the options that
the kernel handles: ro, rw, [no]exec, [no]suid, [no]dev, [no]symfollow and the atime options.

Exit status, as for mount(8): 0 mounted, 1 invalid or not permitted, 2 cannot start a
process, 8 interrupted, 32 mount failed.`,
		Example: `mount -t distrifs master.example:9420 /mnt/distrifs -o noatime
mount -o remount,ro /mnt/distrifs`,
	}
	flags := cmd.Flags()
	call := mountCall{
		options:   flags.StringArrayP("options", "o", nil, "comma-separated mount `options`; may be repeated"),
		sloppy:    flags.BoolP("sloppy", "s", false, "ignore unknown mount options"),
		fake:      flags.BoolP("fake", "f", false, "validate the arguments without mounting"),
		verbose:   flags.BoolP("verbose", "v", false, "print what was done"),
		noMtab:    flags.BoolP("no-mtab", "n", false, "ignored; accepted for compatibility"),
		namespace: flags.StringP("namespace", "N", "", "mount in the `namespace` given by a PID or a namespace file"),
		fstype:    flags.StringP("type", "t", "", "filesystem `type`; fuse.NAME sets the subtype to NAME"),
	}
	cli.MarkSettings(flags, "options", "sloppy")
	cmd.RunE = cli.Run(call.run)
	return cmd
}

func (m *mountCall) run(ctx context.Context, names []string) error {
	command, _ := callingMount()
	trust := command.trust(names[0], names[1])
	if *m.namespace != "" {
		return inNamespace(*m.namespace, slices.Insert(slices.Clone(os.Args), 1, "-o", trust))
	}
	if trust != "" {
		*m.options = slices.Insert(*m.options, 0, trust)
	}
	done := "mounted on"
	how := m.mount
	if m.isRemount() {
		done, how = "remounted on", m.remount
	}
	if err := how(ctx, names[0], names[1]); err != nil {
		return err
	}
	if *m.verbose && !*m.fake {
		fmt.Printf("%s %s %s.\n", names[0], done, names[1])
	}
	return nil
}

func (m *mountCall) isRemount() bool {
	return slices.ContainsFunc(*m.options, func(list string) bool {
		return slices.Contains(strings.Split(list, ","), "remount")
	})
}

// mount does what distrifs-mount does when it is called by name.
func (m *mountCall) mount(ctx context.Context, source, mountpoint string) error {
	args := []string{"--foreground=false", fmt.Sprintf("--sloppy=%v", *m.sloppy)}
	if subtype, ok := strings.CutPrefix(*m.fstype, "fuse."); ok {
		args = append(args, "-o", "subtype="+subtype)
	}
	for _, list := range *m.options {
		args = append(args, "-o", list)
	}
	args = append(args, "--", source, mountpoint)
	cmd, s := newCommand(args)
	if *m.fake {
		cmd.RunE = func(*cobra.Command, []string) error {
			if _, err := s.plan(source, mountpoint); err != nil {
				return err
			}
			return s.refuseMistakenCache()
		}
	}
	return cli.Execute(ctx, cmd, args, os.Stdout, os.LookupEnv)
}
