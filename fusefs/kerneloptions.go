package fusefs

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs/internal/mountpoint"
)

// kernelOptions translates the options for mount(2) and for fusermount3.
func (o *Options) kernelOptions() *mountpoint.Options {
	return &mountpoint.Options{
		Source: o.FSName, Subtype: o.Subtype, Flags: o.flags(),
		Data:   fmt.Sprintf("max_read=%d,default_permissions,allow_other", o.maxRead()) + o.labels(),
		Helper: o.helperOptions(),
	}
}

// flags are those of mount(2).
func (o *Options) flags() uintptr {
	flags := uintptr(0)
	for _, f := range []struct {
		set  bool
		flag uintptr
	}{
		{o.ReadOnly, unix.MS_RDONLY}, {o.NoExec, unix.MS_NOEXEC}, {!o.Suid, unix.MS_NOSUID}, {!o.Dev, unix.MS_NODEV},
		{o.NoAtime, unix.MS_NOATIME}, {o.StrictAtime, unix.MS_STRICTATIME}, {!o.NoAtime && !o.StrictAtime, unix.MS_RELATIME},
		{o.NoDirAtime, unix.MS_NODIRATIME}, {o.NoSymFollow, unix.MS_NOSYMFOLLOW}, {o.Sync, unix.MS_SYNCHRONOUS}, {o.LazyTime, unix.MS_LAZYTIME},
	} {
		if f.set {
			flags |= f.flag
		}
	}
	return flags
}

func (o *Options) helperOptions() string {
	escape := strings.NewReplacer(`\`, `\\`, `,`, `\,`, `"`, `\"`).Replace
	options := []string{
		"fsname=" + escape(o.FSName), "subtype=" + escape(o.Subtype),
		fmt.Sprintf("max_read=%d", o.maxRead()), "default_permissions",
	}
	for _, w := range []struct {
		set  bool
		word string
	}{
		{o.AllowOther, "allow_other"}, {o.ReadOnly, "ro"}, {o.NoAtime, "noatime"}, {o.StrictAtime, "strictatime"}, {o.NoExec, "noexec"},
		{o.NoDirAtime, "nodiratime"}, {o.NoSymFollow, "nosymfollow"}, {o.Sync, "sync"},
	} {
		if w.set {
			options = append(options, w.word)
		}
	}
	return strings.Join(options, ",") + o.labels()
}

// labels returns the SELinux options, each after a comma. Like mount(8), it drops them on a host
// without SELinux, whose kernel would refuse them.
func (o *Options) labels() (list string) {
	if _, err := os.Stat("/sys/fs/selinux/enforce"); err != nil {
		return ""
	}
	for _, label := range [][2]string{
		{"context", o.Context}, {"fscontext", o.FSContext}, {"defcontext", o.DefContext}, {"rootcontext", o.RootContext},
	} {
		if label[1] != "" {
			list += fmt.Sprintf(",%s=%q", label[0], label[1])
		}
	}
	return list
}
