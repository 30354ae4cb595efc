package volumes

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
	"github.com/distrifs/distrifs/test/internal/idmap"
	"github.com/distrifs/distrifs/test/kernels"
)

// callerFunctions run a command without credentials. The user mapped is root in another mount.
const callerFunctions = `
	user() { setpriv --reuid $1 --regid $1 --groups $2 env -i PATH=$PATH TOP=$TOP DISTRIFS_CREDENTIALS=none "${@:3}"; }
	root() { user 0 0 "$@"; }; ann() { user 1001 50 "$@"; }; bob() { user 1002 60 "$@"; }; mapped() { user 1003 70 "$@"; }
	can() { if $1 bash -ec "$2" >/dev/null 2>&1; then echo true; else echo false; fi; }
`

func TestSelfServiceGivesNoNewRights(t *testing.T) {
	cluster.NeedsRoot(t, "to act as several users")
	s := newScene(t, cluster.Options{Secure: true, Chunkservers: 1, Memory: true})
	m := s.Mount()
	sh := func(script string) string {
		t.Helper()
		return s.Shell(m.Path, fmt.Sprintf("export PATH=%q:$PATH TOP=%[1]q\n", m.Path)+trashFunctions+callerFunctions+script)
	}
	sh("cp " + cluster.Binary(t, "distrifs") + ` .
		mkdir view open closed; mkdir -m 700 private; touch {open,closed,private}/f capable; chown 1001 capable
		distrifs trash set . --keep 1h; distrifs quota set open --user 1001 --bytes 3M
		for v in open closed .; do distrifs snapshot create $v s; done; distrifs snapshot access closed --users=none`)
	netRaw := [20]byte{3: 2, 5: 1 << (unix.CAP_NET_RAW - 8)} // struct vfs_cap_data, revision 2
	expect.NoError(t, unix.Setxattr(m.Path+"/capable", proto.CapabilityXattr, netRaw[:], 0))
	if !kernels.FUSEIDMaps.Missing(t, "the ID mapping") {
		idmap.New(t, syscall.SysProcIDMap{ContainerID: 0, HostID: 1003, Size: 1}).Mount(t, m.Path+"/view")
	}

	// Root prepares d/secret in a directory of ann's, and removes it before the command. The system
	// calls do the same as the command, or create such a file. They run while it still exists.
	const (
		restore, restoreTo = "distrifs trash restore d/secret", "distrifs trash restore d/secret --to to/f"
		copyIt, moveIt     = "install $(stat -c '-m %a -o %u -g %g' d/secret) /dev/null d/copy", "mv d/secret to/moved; mv to/moved d/secret"
	)
	file := func(mode, owner string) string {
		return fmt.Sprintf("touch d/secret; chown %s d/secret; chmod %s d/secret", owner, mode)
	}
	for _, c := range []struct{ name, prepare, command, syscalls, allowed string }{
		{"root's file", file("644", "0"), restoreTo, moveIt, "root ann"},
		{"own set-ID program", file("6755", "1001:50"), restore, copyIt, "root ann"},
		{"root's set-user-ID program", file("4755", "0"), restore, copyIt, "root"},
		{"its dry run", file("4755", "0"), restore + " --dry-run", copyIt, "root"},
		{"another group's program", file("2755", "1001:60"), restore, copyIt, "root"},
		{"capabilities", "ln $TOP/capable d/secret", restore, "", "root"},
		{"device", "mknod d/secret c 1 3; chown 1001 d/secret", restore, "mknod d/copy c 1 3", "root"},
		{"link to a private file", "ln $TOP/private/f d/secret", restore, "ln $TOP/private/f d/copy", "root"},
		{"out of another's directory", file("644", "1002"), restoreTo, moveIt, "root ann"},
		{"out of a sticky directory", "chown 0 d; chmod 1777 d; " + file("666", "1002"), restoreTo, moveIt, "root bob"},
		{"into another's directory", "chmod 755 to; " + file("644", "1001"), restoreTo, moveIt, "root"},
		{"private names", "chmod 700 d; " + file("644", "1002"), "distrifs trash list . | grep secret", "ls d", "root ann"},
		{"open snapshots", "", "distrifs snapshot list $TOP/open", "cat $TOP/.snapshots/s/open/f", "root ann bob mapped"},
		{"closed snapshots", "", "distrifs snapshot list $TOP/closed", "cat $TOP/.snapshots/s/closed/f || ls $TOP/closed/.snapshots", "root"},
		{"ann's quota", "", "distrifs quota get $TOP/open | grep '3.0 MiB'", "", "root ann"},
	} {
		for _, caller := range []string{"root", "ann", "bob", "mapped"} {
			try := func(script string) string {
				if script == "" {
					return ""
				}
				return fmt.Sprintf("can %s '%s'\n", caller, strings.ReplaceAll(script, "'", `'\''`))
			}
			got := strings.Fields(sh("cd $(mktemp -dp .); chmod 755 .; install -d -o 1001 d; mkdir -m 777 to\n" +
				c.prepare + "\n" + try(c.syscalls) + "rm -f d/secret\n" + try(c.command)))
			want := fmt.Sprint(slices.Contains(strings.Fields(c.allowed), caller))
			if got[0] != want || got[len(got)-1] != want {
				t.Errorf("%s, as %s: the system calls and the command succeed: %v, want %s", c.name, caller, got, want)
			}
		}
	}

	sh(fmt.Sprintf("export DISTRIFS_MASTER=%s; viewer=%q client=%q", s.MasterList(), s.Join("viewer", auth.RoleViewer, nil), s.Join("tenant", auth.RoleClient, nil)) + `
		fails "" distrifs --credentials $client trash purge :/private/secret
		all=$(distrifs events --json); [[ $all = */d/secret* && $all = */private/secret* ]]
		seen=$(distrifs --credentials $viewer events --json); [[ $seen = */closed* && $seen != *secret* ]]`)
}
