package fusefs

import (
	"log/slog"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// Options of Mount. Permissions are always checked by the kernel
// (default_permissions), and a mount made by root is open to all users.
type Options struct {
	FSName      string // what mount(8) shows as the source; default "distrifs"
	Subtype     string // the type is shown as fuse.SUBTYPE; default "distrifs"
	ReadOnly    bool
	NoAtime     bool // reads do not move access times; default: as relatime
	StrictAtime bool // each read does
	NoExec      bool
	Suid        bool // honour set-ID bits and file capabilities, whichever host has set them; needs root
	Dev         bool // open device files; likewise
	AllowOther  bool // open to all users, when not mounted by root
	LocalLocks  bool // locks are valid within this mount alone: faster, and other mounts see none
	NoLeases    bool // caches are kept for 1 s, data from close to open; applied by the caller when it dials
	DirSync     bool // names are durable when the call that changes them returns; likewise
	Debug       bool // log each request, at level debug

	Sync        bool // every write is durable when it returns; the caller should also dial with DirSync
	NoDirAtime  bool // listing a directory does not move its access time
	NoSymFollow bool // path resolution does not follow symlinks (Linux 5.10)
	LazyTime    bool // only shown in the mount table: access times are always written back late
	Inode32     bool // inode numbers and directory offsets fit 32-bit programs

	// Context, FSContext, DefContext and RootContext are SELinux labels, as in mount(8).
	Context, FSContext, DefContext, RootContext string

	// NoShortCircuit has everything go to the servers by TCP; applied by the caller too.
	NoShortCircuit bool

	// Hard says that the client waits for servers without limit, so that an unmount must not.
	Hard bool

	// AsyncClose lets close(2) return before the data has reached the servers; see docs/MOUNTING.md.
	AsyncClose bool

	// ReadLimit and WriteLimit are the bytes per second that programs may read and write, and OpsLimit
	// the calls per second that they may make. 0 is no limit. 'distrifs sessions limit' changes them.
	ReadLimit, WriteLimit, OpsLimit uint64

	// IDMap allows ID-mapped mounts of the mount, which needs root and Linux 6.12. distrifs-mount
	// does that by itself where it can, unless NoIDMap is set.
	IDMap, NoIDMap bool

	// Description is what the extended attribute mounts.DescriptionXattr of the mount's
	// root holds.
	Description string
	// MemoryLimit is the bytes that the process may use, or 0. It bounds the kernel's requests; the
	// caller should dial with it too.
	MemoryLimit int64
	// KernelReadAhead in bytes, of each open file; needs root. Default 4 MiB, or 1 MiB under a
	// MemoryLimit below 2 GiB.
	KernelReadAhead int64
	Logger          *slog.Logger // default: discards
	// Metrics receives the metrics of the mount and its client. Default: nothing is measured.
	Metrics prometheus.Registerer

	rootSquash bool // of the client's export
	client     *client.Client
	idmapped   bool // ID-mapped mounts are allowed if the kernel has them
}

// Parse takes over a list of mount options as in mount(8): words between commas,
// where a backslash or a value's quotes take a comma's meaning away. Of two that
// contradict each other the later counts. Those that only mount(8) and systemd
// understand are ignored; any other that is not known here is handed to other, unless
// that is nil, and refused if it does not know it either (L14).
func (o *Options) Parse(list string, other func(name, value string) (known bool, err error)) error {
	for _, option := range splitOptions(list) {
		name, value, hasValue := strings.Cut(strings.TrimLeft(option, " \t"), "=")
		if set, ok := valueOptions[name]; ok && value != "" {
			set(o, value)
			continue
		}
		if set, ok := wordOptions[name]; ok {
			if hasValue && name != "user" {
				return badOption(option, name+" takes no value")
			}
			set(o)
			continue
		}
		if ofMount(name) {
			continue
		}
		known := false
		if other != nil {
			var err error
			if known, err = other(name, value); err != nil {
				return badOption(option, err.Error())
			}
		}
		switch {
		case known:
		case value != "":
			return badOption(option, "unknown option")
		case hasValue:
			return badOption(option, "missing value")
		default:
			return badOption(option, "unknown option or missing value")
		}
	}
	return nil
}

func badOption(option, detail string) error {
	return proto.E(proto.Invalid, "mount option", "\""+option+"\"", detail)
}

var valueOptions = map[string]func(*Options, string){
	"fsname":  func(o *Options, v string) { o.FSName = v },
	"subtype": func(o *Options, v string) { o.Subtype = v },

	"context":     func(o *Options, v string) { o.Context = v },
	"fscontext":   func(o *Options, v string) { o.FSContext = v },
	"defcontext":  func(o *Options, v string) { o.DefContext = v },
	"rootcontext": func(o *Options, v string) { o.RootContext = v },
}

var wordOptions = map[string]func(*Options){
	"ro": func(o *Options) { o.ReadOnly = true }, "rw": func(o *Options) { o.ReadOnly = false },
	"noatime":     func(o *Options) { o.NoAtime, o.StrictAtime = true, false },
	"atime":       func(o *Options) { o.NoAtime, o.StrictAtime = false, false },
	"relatime":    func(o *Options) { o.NoAtime, o.StrictAtime = false, false },
	"strictatime": func(o *Options) { o.NoAtime, o.StrictAtime = false, true },
	"noexec":      func(o *Options) { o.NoExec = true }, "exec": func(o *Options) { o.NoExec = false },
	"nosuid": func(o *Options) { o.Suid = false }, "suid": func(o *Options) { o.Suid = true },
	"nodev": func(o *Options) { o.Dev = false }, "dev": func(o *Options) { o.Dev = true },
	"sync": func(o *Options) { o.Sync = true }, "async": func(o *Options) { o.Sync = false },
	"nodiratime": func(o *Options) { o.NoDirAtime = true }, "diratime": func(o *Options) { o.NoDirAtime = false },
	"lazytime": func(o *Options) { o.LazyTime = true }, "nolazytime": func(o *Options) { o.LazyTime = false },
	"nosymfollow": func(o *Options) { o.NoSymFollow = true }, "symfollow": func(o *Options) { o.NoSymFollow = false },
	"inode32": func(o *Options) { o.Inode32 = true }, "inode64": func(o *Options) { o.Inode32 = false },
	"idmap":            func(o *Options) { o.IDMap, o.NoIDMap = true, false },
	"noidmap":          func(o *Options) { o.IDMap, o.NoIDMap = false, true },
	"nostrictatime":    func(o *Options) { o.StrictAtime = false },
	"allow_other":      func(o *Options) { o.AllowOther = true },
	"local_locks":      func(o *Options) { o.LocalLocks = true },
	"no-leases":        func(o *Options) { o.NoLeases = true },
	"dirsync":          func(o *Options) { o.DirSync = true },
	"async-close":      func(o *Options) { o.AsyncClose = true },
	"no-short-circuit": func(o *Options) { o.NoShortCircuit = true },
	"debug":            func(o *Options) { o.Debug = true },
	// What mount(8) lets users mount is not trusted.
	"user": (*Options).distrust, "users": (*Options).distrust,
	"owner": (*Options).distrustIDs, "group": (*Options).distrustIDs,
}

func (o *Options) distrust() {
	o.NoExec = true
	o.distrustIDs()
}

func (o *Options) distrustIDs() { o.Suid, o.Dev = false, false }

// ofMount tells the options that mount(8) and systemd act upon, or that need no action.
func ofMount(name string) bool {
	switch name {
	case "defaults", "auto", "noauto", "nofail", "_netdev", "comment", "nouser", "nousers", "noowner", "nogroup",
		"helper", "uhelper":
		return true
	case "norelatime", "iversion", "noiversion", "mand", "nomand", "silent", "loud", "seclabel":
		return true // Linux gives them no effect on a FUSE mount
	case "default_permissions", "strict-direct", "cache-new-files", "cache-shared":
		return true // the mount decides
	}
	return strings.HasPrefix(name, "x-") || strings.HasPrefix(name, "X-")
}

func splitOptions(list string) (options []string) {
	var word strings.Builder
	flush := func() {
		if word.Len() > 0 {
			options = append(options, word.String())
			word.Reset()
		}
	}
	for i := 0; i < len(list); i++ {
		switch {
		case list[i] == ',':
			flush()
			continue
		case strings.HasPrefix(list[i:], `="`):
			if value, rest, ok := strings.Cut(list[i+2:], `"`); ok && (rest == "" || rest[0] == ',') {
				word.WriteString("=" + value)
				i += len(value) + 2
				continue
			}
		case list[i] == '\\' && i+1 < len(list):
			i++
		}
		word.WriteByte(list[i])
	}
	flush()
	return options
}
