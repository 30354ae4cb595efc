package main

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/prometheus/procfs"

	"github.com/distrifs/distrifs/fusefs"
	"github.com/distrifs/distrifs/internal/mounts"
)

// suid and dev are off unless they are asked for, but the arguments do not show that. mount(8) takes
// both for defaults and leaves them out (generate_helper_optstr in libmount 2.38), and mount.fuse adds
// them by itself. So they are looked up where mount(8) found them.

// mountCommand is a command line of mount(8).
type mountCommand struct {
	options   []string // lists
	fstabs    []string // files or directories
	usesFstab bool
}

// callingMount returns the mount(8) that has started this process, perhaps through the shell of
// mount.fuse. Without one it returns the zero value.
func callingMount() (_ mountCommand, found bool) {
	pid := os.Getppid()
	for range 2 {
		process, err := procfs.NewProc(pid)
		if err != nil {
			break
		}
		stat, _ := process.Stat() // a process that is hidden has no name
		if args, _ := process.CmdLine(); stat.Comm == "mount" && len(args) > 0 {
			return parseMountCommand(args[1:]), true
		} else if stat.Comm != "sh" {
			break
		}
		pid = stat.PPID
	}
	return mountCommand{}, false
}

// valueFlags maps the flags of mount(8) that take a value to their long names.
var valueFlags = map[string]string{
	"o": "options", "T": "fstab", "t": "types", "O": "test-opts", "N": "namespace", "L": "source", "U": "source",
	"options": "options", "fstab": "fstab", "types": "types", "test-opts": "test-opts", "namespace": "namespace",
	"label": "source", "uuid": "source", "source": "source", "target": "target", "target-prefix": "target-prefix",
	"options-mode": "options-mode", "options-source": "options-source",
}

func parseMountCommand(args []string) (c mountCommand) {
	operands, forced, ignored := 0, false, false
	for k := 0; k < len(args); k++ {
		var name, value string
		switch arg := args[k]; {
		case arg == "--":
			operands, k = operands+len(args)-k-1, len(args)
		case strings.HasPrefix(arg, "--"):
			name, value, _ = strings.Cut(arg[2:], "=")
			forced = forced || name == "options-source-force"
		case !strings.HasPrefix(arg, "-"):
			operands++
		default:
			if at := strings.IndexAny(arg, "oTtONLU"); at > 0 {
				name, value = arg[at:at+1], arg[at+1:]
			}
		}
		if name = valueFlags[name]; name != "" && value == "" && k+1 < len(args) {
			k++
			value = args[k]
		}
		switch name {
		case "options":
			c.options = append(c.options, value)
		case "fstab":
			c.fstabs = append(c.fstabs, value)
		case "source", "target":
			operands++
		case "options-mode":
			ignored = ignored || value == "ignore"
		case "options-source":
			ignored = ignored || !strings.Contains(value, "fstab")
		}
	}
	c.usesFstab = (operands < 2 || forced) && !ignored
	return c
}

// fstab returns the lines for a mount point, from the files that the command reads.
func (c mountCommand) fstab(mountpoint string) (lines []mounts.FstabLine) {
	paths := c.fstabs
	if paths == nil {
		paths = []string{cmp.Or(os.Getenv("LIBMOUNT_FSTAB"), "/etc/fstab")}
	}
	for _, path := range paths {
		files, _ := filepath.Glob(filepath.Join(path, "*.fstab")) // if it is a directory
		for _, file := range append(files, path) {
			text, _ := os.ReadFile(file) // what cannot be read asks for nothing
			lines = append(lines, mounts.ParseFstab(string(text))...)
		}
	}
	return slices.DeleteFunc(lines, func(line mounts.FstabLine) bool {
		if !strings.Contains(line.Type+line.Source, "distrifs") { // resolving its path could hang
			return true
		}
		if filepath.Clean(line.Path) == mountpoint {
			return false
		}
		resolved, _ := filepath.EvalSymlinks(line.Path)
		return resolved != mountpoint
	})
}

// trust returns those of the options suid and dev that the command asks for. They go before the options
// that it has passed, so that a nosuid or nodev among those wins.
func (c mountCommand) trust(source, mountpoint string) string {
	lists := c.options
	if c.usesFstab {
		for _, line := range c.fstab(mountpoint) {
			if line.Source == source || strings.HasSuffix(line.Source, "#"+source) {
				lists = append([]string{line.Options}, lists...)
				break
			}
		}
	}
	var asked fusefs.Options
	for _, list := range lists {
		_ = asked.Parse(list, func(string, string) (bool, error) { return true, nil }) // plan reports errors
	}
	return map[bool]string{true: "suid,"}[asked.Suid] + map[bool]string{true: "dev,"}[asked.Dev]
}

// withoutFuseDefaults undoes what mount.fuse does to the arguments: SOURCE MOUNTPOINT -o LIST,dev,suid.
// A shell that runs it directly leaves its path in $_.
func withoutFuseDefaults(args []string) []string {
	if len(args) != 4 || args[2] != "-o" || inBackground() {
		return args
	}
	command, found := callingMount()
	if !found && !strings.HasPrefix(filepath.Base(os.Getenv("_")), "mount.fuse") {
		return args
	}
	list := strings.TrimSuffix(strings.TrimSuffix(","+args[3], ",suid"), ",dev")
	return []string{args[0], args[1], "-o", command.trust(args[0], args[1]) + list}
}
