package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/cmd/internal/monitor"
	"github.com/distrifs/distrifs/fusefs"
	"github.com/distrifs/distrifs/internal/auth"
)

// settings are the values of the flags.
type settings struct {
	flags *pflag.FlagSet

	foreground  *bool
	restart     *bool
	options     *[]string
	sloppy      *bool
	hard        *bool
	dialTimeout *time.Duration
	ioTimeout   *time.Duration
	memoryLimit *cli.Size
	cacheDir    *absolutePath
	cacheSize   *cli.Size
	readLimit   *cli.RateLimit
	writeLimit  *cli.RateLimit
	opsLimit    *cli.OpsLimit
	credentials *absolutePath
	logFile     *string
	http        *monitor.Flags
	logging     *cli.Logging

	autoUnmount bool // a mount option without a flag

	logOutput *os.File // set by openLog
}

func newSettings(flags *pflag.FlagSet) *settings {
	credentials := &absolutePath{keyword: auth.None}
	flags.Var(credentials, "credentials", cli.CredentialsUsage)
	readLimit, writeLimit, opsLimit := new(cli.RateLimit), new(cli.RateLimit), new(cli.OpsLimit)
	flags.Var(readLimit, "read-limit", "bytes per second that programs may read; 0 is no limit")
	flags.Var(writeLimit, "write-limit", "bytes per second that programs may write; 0 is no limit")
	flags.Var(opsLimit, "ops-limit", "calls per second that programs may make; 0 is no limit")
	cacheDir := new(absolutePath)
	flags.Var(cacheDir, "cache-dir", "keep the data that is read in this `directory` on a local disk")
	for _, name := range []string{"read-ahead", "write-buffer"} {
		cli.SizeFlag(flags, name, 0, "no effect; the mount sizes its buffers itself")
		flags.Lookup(name).Hidden = true
	}
	return &settings{
		cacheDir:    cacheDir,
		cacheSize:   cli.SizeFlag(flags, "cache-size", client.DefaultCacheSize, "maximum space of --cache-dir"),
		readLimit:   readLimit,
		writeLimit:  writeLimit,
		opsLimit:    opsLimit,
		credentials: credentials,
		flags:       flags,
		foreground:  flags.BoolP("foreground", "f", false, "stay in the foreground"),
		restart:     flags.Bool("restart", false, "switch the live mount at MOUNTPOINT, the only argument, to the installed program"),
		options:     flags.StringArrayP("options", "o", nil, "comma-separated mount `options`; may be repeated"),
		sloppy:      flags.BoolP("sloppy", "s", false, "ignore unknown mount options"),
		hard:        flags.Bool("hard", true, "wait for unreachable servers without limit; off if only --io-timeout is given"),
		dialTimeout: flags.Duration("dial-timeout", 10*time.Second, "how long to wait for the master when mounting"),
		ioTimeout:   flags.Duration("io-timeout", time.Minute, "make the mount soft: fail an operation after it has waited so long for unreachable servers"),
		memoryLimit: cli.SizeFlag(flags, "memory-limit", 0, "memory to size the buffers for; 0 takes the cgroup's limit"),
		logFile:     flags.String("log-file", "", "append the log to this `file` instead of standard error or syslog"),
		http:        monitor.NewFlags(flags, "mount", cli.MountHTTPPort),
		logging:     cli.LogFlags(flags),
	}
}

// absolutePath is absolute from the start, because a background mount changes its directory and a
// remount compares it.
type absolutePath struct {
	path    string
	given   string
	keyword string // a value that is no path
}

func (p *absolutePath) String() string { return p.path }
func (p *absolutePath) Type() string   { return "string" }

func (p *absolutePath) Set(text string) (err error) {
	p.path, p.given = text, text
	if text != "" && text != p.keyword {
		p.path, err = filepath.Abs(text)
	}
	return err
}

// forever is the I/O time-out of a hard mount.
const forever = 100 * 365 * 24 * time.Hour

// isHard is true unless soft was asked for, or a time-out without hard.
func (s *settings) isHard() bool {
	return *s.hard && (s.flags.Changed("hard") || !s.flags.Changed("io-timeout"))
}

func (s *settings) effectiveIOTimeout() time.Duration {
	if s.isHard() {
		return forever
	}
	return *s.ioTimeout
}

// mountOptions are the flags that can be given as mount options, too.
func (s *settings) mountOptions(fn func(*pflag.Flag)) {
	s.flags.VisitAll(func(f *pflag.Flag) {
		switch f.Name {
		case "foreground", "restart", "options", "sloppy", "config", "help", "version":
		default:
			fn(f)
		}
	})
}

// setOption takes over a mount option that is not of fusefs: "hard", "soft", and the
// flags as name=value.
func (s *settings) setOption(name, value string) (known bool, err error) {
	switch name {
	case "config": // see loadConfig
		return value != "", nil
	case "pprof":
		return true, s.flags.Set(name, cmp.Or(value, "true"))
	case "auto_unmount":
		if value != "" {
			return true, errors.New(name + " takes no value")
		}
		s.autoUnmount = true
		return true, nil
	case "hard", "soft":
		if value != "" {
			return true, errors.New(name + " takes no value")
		}
		return true, s.flags.Set("hard", strconv.FormatBool(name == "hard"))
	}
	s.mountOptions(func(f *pflag.Flag) {
		if f.Name == name && value != "" {
			known, err = true, s.flags.Set(name, value)
		}
	})
	return known || *s.sloppy, err
}

// escape makes text the value of a mount option.
var escape = strings.NewReplacer(`\`, `\\`, `,`, `\,`, `"`, `\"`).Replace

// describe writes down, as a list of mount options, what was mounted how, for a later
// remount.
func (s *settings) describe(source string, opts *fusefs.Options) string {
	list := []string{"source=" + escape(source)}
	if s.autoUnmount {
		list = append(list, "auto_unmount")
	}
	if opts.Debug {
		list = append(list, "debug")
	}
	if opts.LocalLocks {
		list = append(list, "local_locks")
	}
	if opts.NoLeases {
		list = append(list, "no-leases")
	}
	if opts.DirSync {
		list = append(list, "dirsync")
	}
	if opts.Sync {
		list = append(list, "sync")
	}
	if opts.Inode32 {
		list = append(list, "inode32")
	}
	if opts.IDMap {
		list = append(list, "idmap")
	}
	if opts.NoIDMap {
		list = append(list, "noidmap")
	}
	if opts.AsyncClose {
		list = append(list, "async-close")
	}
	if opts.NoShortCircuit {
		list = append(list, "no-short-circuit")
	}
	s.mountOptions(func(f *pflag.Flag) {
		value := f.Value.String()
		switch {
		case f.Name == "hard":
			list = append(list, map[bool]string{true: "hard", false: "soft"}[s.isHard()])
		case f.Hidden, f.Name == "io-timeout" && s.isHard(): // it has no effect
		case f.Name == "pprof" && value == "false", f.Name == "memory-limit" && *s.memoryLimit == 0,
			strings.HasSuffix(f.Name, "-limit") && value == "0", f.Name == "cache-size" && s.cacheDir.path == "":
			// off, and not worth listing
		case value != "":
			list = append(list, f.Name+"="+escape(value))
		}
	})
	return strings.Join(list, ",")
}

// plan is what to mount where and how.
type plan struct {
	from       source
	mountpoint string // absolute
	options    fusefs.Options
}

// plan checks the command line, so that only what the world refuses is left to fail.
func (s *settings) plan(from, mountpoint string) (p plan, err error) {
	if p.from, err = parseSource(from); err != nil {
		return plan{}, err
	}
	p.options.FSName = from
	for _, list := range *s.options {
		if err := p.options.Parse(list, s.setOption); err != nil {
			return plan{}, cli.Usagef("%v", err)
		}
	}
	if p.options.AsyncClose && p.options.NoLeases {
		return plan{}, cli.Usagef("async-close needs leases, so it cannot be combined with no-leases")
	}
	p.options.Hard = s.isHard()
	p.options.DirSync = p.options.DirSync || p.options.Sync
	if p.options.MemoryLimit, err = s.effectiveMemoryLimit(); err != nil {
		return plan{}, err
	}
	p.options.ReadLimit, p.options.WriteLimit, p.options.OpsLimit = uint64(*s.readLimit), uint64(*s.writeLimit), uint64(*s.opsLimit)
	p.options.Description = s.describe(from, &p.options)
	if p.mountpoint, err = filepath.Abs(mountpoint); err != nil {
		return plan{}, fmt.Errorf("mountpoint: %w", err)
	}
	return p, s.checkCache(&p)
}
