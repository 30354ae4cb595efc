//go:build machines

package machines

import (
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/internal/expect"
)

// underLoad runs a scenario while the client writes. Afterwards a new mount, which has nothing in
// its cache, reads what the client has written in all scenarios so far.
func underLoad(run func(*testing.T, *lab, *load)) func(*testing.T, *lab) {
	return func(t *testing.T, l *lab) {
		w := startLoad(t, l.client)
		run(t, l, w)
		w.stop(t)
		l.written = append(l.written, w)
		l.server1.run(t, "umount /mnt/distrifs; mount /mnt/distrifs")
		l.check(t, l.written...)
		l.server1.run(t, "distrifs fsck --compare")
	}
}

// part runs a subtest that the rest of its scenario depends on.
func part(t *testing.T, name string, run func(*testing.T)) {
	if !t.Run(name, run) {
		t.FailNow()
	}
}

// hostState prints what a task can change on a host. A master's audit log counts the changes that
// it has made to the cluster.
const hostState = `shopt -s nullglob
	cat /etc/fstab /etc/distrifs/*.conf
	find /etc/distrifs /var/lib/distrifs -name '*.pem' -exec cksum {} +
	for disk in /srv/*; do stat -c '%n %U' "$disk" "$disk"/superbloc[k]; done
	systemctl show -p Id -p MainPID -p UnitFileState distrifs-master distrifs-chunkd
	findmnt --types fuse.distrifs --noheadings --list --output TARGET || true
	pidof distrifs-mount || true
	cat /dev/null /var/lib/distrifs/master/audit.lo[g] | grep -c 'audit: action' || true`

// unchanged fails if any host differs after the action.
func (l *lab) unchanged(t *testing.T, action func()) {
	t.Helper()
	before := map[*host]string{}
	for _, h := range l.running() {
		before[h] = h.run(t, hostState)
	}
	action()
	for h, state := range before {
		h.expect(t, hostState, state)
	}
}

// do runs a command that must succeed and print the phrases.
func (h *host) do(t *testing.T, command string, phrases ...string) {
	t.Helper()
	out := h.run(t, command)
	t.Logf("%s# %s\n%s", h.name, command, out)
	expect.Contains(t, command, out, phrases...)
}

// fails runs a command that must exit with 1 and print the phrases.
func (h *host) fails(t *testing.T, command string, phrases ...string) {
	t.Helper()
	out, err := h.try(command, nil)
	t.Logf("%s# %s\n%s", h.name, command, out)
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 1 {
		t.Fatalf("got %v, want a refusal", err)
	}
	expect.Contains(t, command, out, phrases...)
}

func (l *lab) dryRun(t *testing.T, h *host, command string, phrases ...string) {
	t.Helper()
	l.unchanged(t, func() { h.do(t, command+" --dry-run", phrases...) })
}

// refuses requires that a command and its dry run both fail, and change nothing.
func (l *lab) refuses(t *testing.T, h *host, command string, phrases ...string) {
	t.Helper()
	l.unchanged(t, func() {
		h.fails(t, command+" --dry-run", phrases...)
		h.fails(t, command, phrases...)
	})
}

// interrupt kills a command as soon as it has announced a step, and waits for the programs that it
// has started with the same output.
func (h *host) interrupt(t *testing.T, command, step string) {
	t.Helper()
	out := h.run(t, fmt.Sprintf(`exec 3< <(exec %s 2>&1)
		while read -r line <&3; do
			echo "$line"
			[[ $line != *'%s'* ]] || break
		done
		kill -KILL $!
		cat <&3
		wait $! || echo "status $?"`, command, step))
	t.Logf("%s# %s\n%s", h.name, command, out)
	expect.Contains(t, command, out, step, "status 137")
}

// A row is a host in 'distrifs hosts --json'.
type row struct {
	Host, State  string
	Versions     []string
	Masters      []struct{ Role string }
	Chunkservers []struct{ Node int }
}

func (l *lab) rows(t *testing.T) []row {
	t.Helper()
	var list struct{ Hosts []row }
	expect.NoError(t, json.Unmarshal([]byte(l.server1.run(t, "distrifs hosts --json 2>/dev/null")), &list))
	return list.Hosts
}

// row returns the row of a host, once that has exactly one chunkserver.
func (l *lab) row(t *testing.T, h *host) (found row) {
	t.Helper()
	until(t, func() error {
		rows := l.rows(t)
		i := slices.IndexFunc(rows, func(r row) bool { return r.Host == h.name })
		if i < 0 || len(rows[i].Chunkservers) != 1 {
			return fmt.Errorf("want a row for %s with one chunkserver, got %+v", h.name, rows)
		}
		found = rows[i]
		return nil
	})
	return found
}

// awaitStates waits until the list has exactly these hosts and states, such as "client=ok server1=ok".
func (l *lab) awaitStates(t *testing.T, want string) {
	t.Helper()
	until(t, func() error {
		var states []string
		for _, r := range l.rows(t) {
			states = append(states, r.Host+"="+r.State)
		}
		if got := strings.Join(states, " "); got != want {
			return fmt.Errorf("the hosts are %s, want %s", got, want)
		}
		return nil
	})
}

const allOK = "client=ok server1=ok server2=ok server3=ok"

// identities returns the sorted names of the valid identities that are named after a host.
func (l *lab) identities(t *testing.T, h *host) (names []string) {
	t.Helper()
	var list struct {
		Identities []struct {
			Name    string
			Revoked int64
		}
	}
	expect.NoError(t, json.Unmarshal([]byte(l.server1.run(t, "distrifs identities list --json 2>/dev/null")), &list))
	for _, id := range list.Identities {
		if id.Revoked == 0 && strings.Contains(id.Name, h.name) {
			names = append(names, id.Name)
		}
	}
	slices.Sort(names)
	return names
}

var serverInvitation = regexp.MustCompile(`(distrifs setup --join .* --disk .*)\n +token: (\S+)`)

// joinCommand returns the line for a new server that setup prints on server1, with its token.
func (l *lab) joinCommand(t *testing.T) string {
	t.Helper()
	out := l.server1.run(t, "distrifs setup --disk /srv/disk1")
	match := serverInvitation.FindStringSubmatch(out)
	if match == nil {
		t.Fatalf("setup prints no line for a server:\n%s", out)
	}
	return match[1] + " <<<" + match[2]
}
