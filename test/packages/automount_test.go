//go:build slow

package packages

import "testing"

// TestAutomounters needs a kernel with autofs.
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
		// mount(8) by hand covers the trigger.
		h.expect(t, "mount /mnt/auto; cat /mnt/auto/projects/file", "hello")
	})

	t.Run("autofs", func(t *testing.T) {
		h.run(t, `echo '/cluster /etc/auto.distrifs' >/etc/auto.master
			cat >/etc/auto.distrifs <<'END'`+"\n"+codeBlocks(t, "MOUNTING.md", "autofs")[0]+`END
			mkdir /etc/systemd/system/autofs.service.d
			cat >/etc/systemd/system/autofs.service.d/override.conf <<END`+"\n"+codeBlocks(t, "MOUNTING.md", "ini")[1]+`END
			systemctl daemon-reload; systemctl start autofs`)
		h.expect(t, "cat /cluster/projects/file", "hello")
		h.run(t, "if ls /cluster/absent; then exit 1; fi")
		h.expect(t, "cd /cluster/projects; systemctl restart autofs; echo again >>file; cat file", "hello\nagain")
		h.await(t, "kill -USR1 $(systemctl show --value -p MainPID autofs); "+gone("/cluster/projects")) // expires idle mounts
		h.expect(t, "cat /cluster/projects/file", "hello\nagain")
	})

	t.Run("immutable mount point", func(t *testing.T) {
		h.addToFstab(t, 0)
		h.run(t, `chattr +i /mnt/distrifs
			if touch /mnt/distrifs/local; then exit 1; fi
			systemctl start mnt-distrifs.mount; touch /mnt/distrifs/remote; test -e /mnt/other/remote`)
	})
}
