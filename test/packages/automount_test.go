//go:build slow

package packages

import (
	"slices"
	"strings"
	"testing"
)

// checkOutOfMemory has the kernel kill the worker of a unit with a limit of 256 MiB.
func checkOutOfMemory(t *testing.T, h *host, unit, dir string) {
	h.expect(t, `journalctl -u `+unit+` | grep -c limit=256MiB >/dev/null
		exec 3<`+dir+`/file
		old=`+worker(dir)+`
		echo 1000 >/proc/$old/oom_score_adj
		hog='echo $$ >"$0/cgroup.procs"; exec tail /dev/zero'
		sh -c "$hog" /sys/fs/cgroup$(systemctl show --value -p ControlGroup `+unit+`) & wait $! 2>/dev/null || true
		head -n 1 <&3
		test $old != `+worker(dir)+`
		systemctl is-active `+unit, "hello\nactive")
}

// TestAutomounters needs a kernel with autofs, and cgroup v2 with the memory controller.
func TestAutomounters(t *testing.T) {
	h := singleHost(t)
	h.run(t, "mkdir /mnt/other/projects; echo hello >/mnt/other/projects/file")
	mounted := func(dir string) string { return "grep ' " + dir + " fuse.distrifs ' /proc/mounts" }
	gone := func(dir string) string { return "if " + mounted(dir) + "; then exit 1; fi" }

	t.Run("systemd", func(t *testing.T) {
		h.addToFstab(t, 1)
		h.run(t, `sed -i s/idle-timeout=10min/idle-timeout=3s/ /etc/fstab; systemctl daemon-reload
			systemctl start mnt-auto.automount`)
		for range 2 {
			h.await(t, gone("/mnt/auto"))
			h.expect(t, "cd /mnt/auto; "+mounted("/mnt/auto")+" >/dev/null; cat projects/file; echo more >>log", "hello")
		}
		h.await(t, gone("/mnt/auto"))
		h.expect(t, "cat /mnt/other/log", "more\nmore")
		h.expect(t, "cd /mnt/auto; distrifs-mount --restart . >/dev/null; kill -KILL "+worker(".")+"; cat projects/file", "hello")
		h.await(t, gone("/mnt/auto"))
		// mount(8) by hand covers the trigger.
		h.expect(t, "mount /mnt/auto; cat /mnt/auto/projects/file", "hello")
	})

	t.Run("autofs", func(t *testing.T) {
		override := slices.DeleteFunc(codeBlocks(t, "MOUNTING.md", "ini"), func(b string) bool { return !strings.Contains(b, "KillMode") })
		h.run(t, `echo '/cluster /etc/auto.distrifs' >/etc/auto.master
			cat >/etc/auto.distrifs <<'END'`+"\n"+codeBlocks(t, "MOUNTING.md", "autofs")[0]+`END
			mkdir /etc/systemd/system/autofs.service.d
			cat >/etc/systemd/system/autofs.service.d/override.conf <<END`+"\n"+override[0]+`END
			systemctl daemon-reload; systemctl set-property autofs MemoryMax=256M; systemctl start autofs`)
		h.expect(t, "cat /cluster/projects/file", "hello")
		checkOutOfMemory(t, h, "autofs.service", "/cluster/projects")
		h.run(t, "if ls /cluster/absent; then exit 1; fi")
		h.expect(t, "cd /cluster/projects; systemctl restart autofs; echo again >>file; cat file", "hello\nagain")
		h.await(t, "kill -USR1 $(systemctl show --value -p MainPID autofs); "+gone("/cluster/projects")) // expires idle mounts
		h.expect(t, "cat /cluster/projects/file", "hello\nagain")
	})

	t.Run("fstab", func(t *testing.T) {
		h.addToFstab(t, 0)
		h.run(t, `chattr +i /mnt/distrifs
			if touch /mnt/distrifs/local; then exit 1; fi
			systemctl set-property mnt-distrifs.mount MemoryMax=256M
			systemctl start mnt-distrifs.mount; echo hello >/mnt/distrifs/file; sync /mnt/distrifs/file; test -e /mnt/other/file`)
		checkOutOfMemory(t, h, "mnt-distrifs.mount", "/mnt/distrifs")
	})
}
