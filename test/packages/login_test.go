package packages

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/internal/expect"
)

// inLogin returns a command that runs a script in a scope like the one that logind gives a session.
func inLogin(session int, script string) string {
	return fmt.Sprintf("systemd-run --quiet --scope --slice=user-0.slice --unit=session-%d nsenter --target 1 --cgroup bash -ec '%s' 2>&1", session, script)
}

// unitsOf prints the units of a mount's worker and of its keeper, or one line if they are the same.
func unitsOf(dir string) string {
	return "w=" + worker(dir) + `; k=$(pgrep -f "^[^ ]*distrifs-mount .* ` + dir + `$"); for pid in $w $k; do sed -n 's|^0::.*/||p' /proc/$pid/cgroup; done | sort -u`
}

func TestMountsOutliveTheirLogin(t *testing.T) {
	if testing.Short() || os.Geteuid() != 0 {
		t.Skip("needs root, to boot containers")
	}
	t.Parallel()
	h := singleHost(t) // its cluster is in no unit, so it outlasts all of them
	h.addToFstab(t, 0)
	h.run(t, `mkdir /mnt/{type,direct,foreground,up,unit,service,private,refused}
		cat >/etc/systemd/system/app@.service <<-END
		[Unit]
		RequiresMountsFor=/mnt/%i
		[Service]
		Type=oneshot
		RemainAfterExit=yes
		ExecStart=true
		ExecStop=sh -c 'while systemctl is-active session-2.scope; do sleep 0.1; done; sleep 1; echo saved >/mnt/%i/%i'
		END
		echo 'm1 /mnt/unit distrifs _netdev 0 0' >>/etc/fstab
		systemctl daemon-reload`)
	const (
		up      = "distrifs up --detach --dir /tmp/up --port 9520 --chunkservers 1 --mount /mnt/up >/dev/null"
		linger  = "sleep infinity >/dev/null 2>&1 &"
		handled = "distrifs type direct foreground up"
	)
	h.expect(t, inLogin(1, "mount /mnt/distrifs; distrifs-mount m1 /mnt/direct; "+linger), "")
	h.expect(t, inLogin(2, "mount -t distrifs m1 /mnt/type; "+up+"; distrifs-mount -f m1 /mnt/foreground >/dev/null 2>&1 & "+linger), "")
	h.await(t, "mountpoint /mnt/foreground")
	h.await(t, "systemctl show -p After mnt-type.mount | grep -w network.target")

	scopes := map[string]string{}
	for _, name := range strings.Fields(handled) {
		scopes[name] = h.run(t, unitsOf("/mnt/"+name))
		if !strings.HasPrefix(scopes[name], "distrifs-mount-") || strings.Contains(scopes[name], "\n") {
			t.Errorf("/mnt/%s runs in %q, want one scope of its own", name, scopes[name])
		}
	}

	// The end of a login, a restart in another one and a crash change nothing.
	h.run(t, "systemctl stop session-1.scope")
	h.run(t, inLogin(3, "distrifs-mount --restart /mnt/distrifs"))
	h.run(t, "kill -KILL "+worker("/mnt/distrifs")+"; ls /mnt/distrifs/. /mnt/direct/.; stat -f /mnt/distrifs")
	h.expect(t, unitsOf("/mnt/distrifs"), scopes["distrifs"])

	t.Run("others stay", func(t *testing.T) {
		h.run(t, "systemctl start mnt-unit.mount; systemd-run --quiet --unit=own -p Type=forking distrifs-mount m1 /mnt/service")
		h.await(t, "mountpoint /mnt/service")
		h.expect(t, unitsOf("/mnt/unit"), "mnt-unit.mount")
		h.expect(t, unitsOf("/mnt/service"), "own.service")
		h.expect(t, inLogin(4, `unshare --mount sh -c "distrifs-mount m1 /mnt/private"`), "")
		h.expect(t, `pid=$(pgrep -of "^[^ ]*distrifs-mount .* /mnt/private$"); sed -n 's|^0::.*/||p' /proc/$pid/cgroup`, "session-4.scope")
	})

	t.Run("a failure warns", func(t *testing.T) {
		out := h.run(t, inLogin(5, "mv /run/systemd/private{,.away}; mount -t distrifs m1 /mnt/refused; mv /run/systemd/private{.away,}"))
		expect.Contains(t, "mount", out, "warning: systemd did not move the mount out of this login", "/mnt/refused")
		h.expect(t, unitsOf("/mnt/refused"), "session-5.scope")
	})

	t.Run("the scope ends with the mount", func(t *testing.T) {
		h.run(t, "umount /mnt/refused; "+inLogin(6, "mount -t distrifs m1 /mnt/refused"))
		scope := h.run(t, unitsOf("/mnt/refused"))
		h.run(t, "systemctl is-active "+scope+"; umount /mnt/refused")
		h.await(t, `test -z "$(systemctl list-units --all --no-legend `+scope+`)"`)
	})

	h.run(t, "for name in "+handled+"; do systemctl start app@$name; done; : >/etc/fstab") // for the next boot
	h.powerOff(t)
	h.boot(t)
	h.expect(t, "find /mnt -type f", "")
	h.run(t, "distrifs up --detach --dir /tmp/cluster --mount /mnt/other; "+up)
	h.expect(t, "cd /mnt/other; cat distrifs type direct foreground ../up/up | xargs", "saved saved saved saved saved")
}
