package operators

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// masters returns the running masters of cluster.json, and their addresses as a --master flag.
func (l *local) masters() (masters []member, flag string) {
	l.t.Helper()
	var addresses []string
	for _, m := range l.members() {
		if m.Role == "master" {
			masters, addresses = append(masters, m), append(addresses, m.Address)
		}
	}
	return masters, "--master=" + strings.Join(addresses, ",")
}

// expectVoters checks that the group consists of count running voters, and returns its leader.
func (l *local) expectVoters(count int) (leader member) {
	l.t.Helper()
	masters, flag := l.masters()
	var s struct {
		Masters []struct {
			Address, Role string
			Lag           *int
		}
	}
	out := l.must(flag, "status", "--json")
	if err := json.Unmarshal([]byte(out), &s); err != nil || len(s.Masters) != count || len(masters) != count {
		l.t.Fatalf("want %d masters; %v run, and status says %s", count, masters, out)
	}
	for _, m := range s.Masters {
		i := slices.IndexFunc(masters, func(p member) bool { return p.Address == m.Address })
		switch {
		case i < 0 || m.Lag == nil || m.Role != "leader" && m.Role != "follower":
			l.t.Fatalf("%v run, and status says %s", masters, out)
		case m.Role == "leader":
			leader = masters[i]
		}
	}
	return leader
}

// expectForgotten waits until cluster.json no longer mentions a master.
func (l *local) expectForgotten(m member) {
	l.t.Helper()
	cluster.Until(l.t, cluster.StartLimit, "the removed master is forgotten", func() error {
		text, err := os.ReadFile(filepath.Join(l.dir, "cluster.json"))
		if strings.Contains(string(text), m.Address) {
			return errors.New(string(text))
		}
		return err
	})
}

func (l *local) kill(processes ...member) {
	l.t.Helper()
	for _, p := range processes {
		expect.NoError(l.t, syscall.Kill(p.Pid, syscall.SIGKILL))
	}
}

func TestLocalGroupGrowsAndShrinks(t *testing.T) {
	l := newLocal(t)
	check := func() { l.Shell(l.mount, `test "$(cat file)" = hello; echo more >>log; sync log`) }
	l.up(l.portFlag(), "--chunkservers", "2", "--replicas", "2")
	l.Shell(l.mount, "echo hello >file")
	l.expectVoters(1)
	l.must("down", "--dir", l.dir)

	l.up("--masters", "3")
	l.expectVoters(3)
	masters, _ := l.masters()
	l.must("masters", "transfer", masters[2].Address)
	if leader := l.expectVoters(3); leader != masters[2] {
		t.Errorf("%v leads after a transfer to %v", leader, masters[2])
	}
	check()
	l.refused([]string{"127.0.0.1:1"}, "masters", "remove", "127.0.0.1:1")
	l.must("down", "--dir", l.dir)
	l.refused([]string{"--masters 1", "has 3"}, "up", "--detach", "--dir", l.dir, "--masters", "1")

	expect.NoError(t, os.RemoveAll(filepath.Join(l.dir, "master")))
	l.up()
	leader := l.expectVoters(3)
	check()

	l.must("masters", "remove", leader.Address)
	l.expectForgotten(leader)
	check()
	l.must("down", "--dir", l.dir)
	l.up()
	l.expectVoters(2)
	l.must("down", "--dir", l.dir)
	l.up("--masters", "3")
	l.expectVoters(3)
	check()

	processes := l.members()
	l.must("down", "--dir", l.dir, "--purge")
	l.gone(processes)
	if left, err := filepath.Glob(l.dir + "/*/*"); exists(l.dir) {
		t.Errorf("purge left %v (%v)", left, err)
	}
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

func TestLocalGroupLosesMasters(t *testing.T) {
	l := newLocal(t)
	l.up(l.portFlag(), "--chunkservers", "1", "--masters", "3", "--no-restart")
	leader := l.expectVoters(3)
	masters, all := l.masters()
	l.Shell(l.mount, "echo hello >file; sync file")
	l.kill(leader)
	l.Shell(l.mount, `test "$(cat file)" = hello; echo more >other; sync other`)
	cluster.Until(t, cluster.StartLimit, "status warns", func() error {
		if out := l.must(all, "status"); !strings.Contains(out, "1 unreachable  <---") {
			return errors.New(out)
		}
		return nil
	})

	rest := slices.DeleteFunc(masters, func(m member) bool { return m == leader })
	l.kill(rest[0])
	cluster.Until(t, cluster.StartLimit, "the minority says why it does not serve", func() error {
		if out, err := l.distrifs(all, "masters", "list"); err != nil || !strings.Contains(out, "NO LEADER: no quorum") {
			return fmt.Errorf("%v: %s", err, out)
		}
		return nil
	})
	l.refused([]string{"no quorum"}, "--master", rest[1].Address, "status")
	processes := l.members()
	l.must("down", "--dir", l.dir)
	l.gone(processes)

	// A master that is removed while it is down does not break the next start.
	l.up("--no-restart")
	l.expectVoters(3)
	masters, all = l.masters()
	l.kill(masters[0])
	l.must(all, "masters", "remove", masters[0].Address)
	l.must("down", "--dir", l.dir)
	l.up()
	l.expectForgotten(masters[0])
	l.expectVoters(2)
	l.Shell(l.mount, `test "$(cat other)" = more`)
}
