package fusefs

import (
	"testing"

	"golang.org/x/sys/unix"
)

// FuzzOptions: options that are accepted say the same when they are handed to the helper
// that mounts; a name of a filesystem brings no option in with it.
func FuzzOptions(f *testing.F) {
	f.Add(`rw,ro,suid,nosuid,fsname=a\,b,subtype=x,defaults,x-systemd.automount`)
	f.Add(`fsname=a\,allow_other,noexec`)
	f.Add(`user,exec,owner`)
	f.Add(`fsname=\\`)
	f.Add(`fsname=\""`)
	f.Add(`\`)
	f.Fuzz(func(t *testing.T, list string) {
		var o Options
		if o.Parse(list, nil) != nil {
			return
		}
		handed := splitOptions(o.helperOptions())
		if o.FSName != "" && handed[0] != "fsname="+o.FSName {
			t.Fatalf("%q is handed on as %q", o.FSName, handed)
		}
		for _, option := range handed {
			if option == "allow_other" && !o.AllowOther {
				t.Fatalf("%q brings in %q", list, handed)
			}
		}
		if o.Suid != (o.flags()&unix.MS_NOSUID == 0) || o.ReadOnly != (o.flags()&unix.MS_RDONLY != 0) {
			t.Fatalf("%+v has flags %#x", o, o.flags())
		}
	})
}
