//go:build machines

package machines

import "testing"

// testStartOver undoes the setup of a host whose operator forgot --join.
func testStartOver(t *testing.T, l *lab, _ *load) {
	const undo = "distrifs setup --undo"
	l.refuses(t, l.server3, undo, "distrifs hosts retire server3")

	h := l.server5
	h.renew(t)
	h.commission(t, "current")
	const traces = hostState + "; find /srv /var/lib/distrifs /etc/distrifs /var/cache/distrifs* -type f | sort"
	pristine := h.run(t, traces)
	for _, stop := range []func(){
		func() {
			l.dryRun(t, h, undo, "the whole cluster", "nothing has changed")
			l.unchanged(t, func() { h.fails(t, atTerminal(undo, "n"), "/srv/disk1", "[y/N]", "nothing was changed") })
			h.do(t, atTerminal(undo, "y"), "not set up any more")
		},
		func() {
			h.interrupt(t, undo+" --yes", "systemctl disable --now distrifs-chunkd")
			h.do(t, undo+" --yes", "not set up any more")
		},
	} {
		h.do(t, "distrifs setup --disk /srv/disk1 --mount /mnt/distrifs", "This host is ready")
		stop()
		h.expect(t, traces, pristine)
		h.run(t, "touch /mnt/distrifs/ordinary; rm /mnt/distrifs/ordinary")
	}
	shutDown(t, h)
}

// atTerminal returns a script that answers the question of a command.
func atTerminal(command, answer string) string {
	return "script --quiet --return --command '" + command + "' /dev/null <<<" + answer
}
