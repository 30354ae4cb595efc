package operators

import (
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

func TestLocalClusterGrowsIntoErasureCoding(t *testing.T) {
	l := newLocal(t)
	l.up("--port", strconv.Itoa(l.port))
	l.refused([]string{"6 hosts"}, "policy", "set", ":/", "--erasure", "4+2")
	l.refused([]string{"/absent", "not found"}, "policy", "get", ":/absent")
	l.refused([]string{"not a remote path"}, "policy", "get", l.dir)
	l.Shell(l.mount, "mkdir -p a/b; ln -s a/b link; head -c 2M /dev/urandom | tee ../want >link/file")
	l.refused([]string{"/absent", "not found"}, "policy", "set", ":/a", ":/absent", "--replicas", "2")
	if out := l.must("policy", "get", ":/a"); !strings.Contains(out, "the cluster's default") {
		t.Errorf("a refused command changed /a:\n%s", out)
	}
	l.must("down", "--dir", l.dir)

	l.up("--chunkservers", "6")
	l.must("policy", "set", "-r", ":/link/../b/", "--erasure", "4+2", "--after", "0")
	cluster.Until(t, cluster.StartLimit, "the file is coded", func() error {
		var rows []struct {
			Met   bool
			Usage struct{ Coded struct{ Bytes int } }
		}
		out := l.must("policy", "get", "--json", ":/a/b")
		if err := json.Unmarshal([]byte(out), &rows); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		if !rows[0].Met || rows[0].Usage.Coded.Bytes != 2<<20 {
			return errors.New(out)
		}
		return nil
	})

	// A changed default outlasts the --replicas that up passes to the master.
	l.must("policy", "set", ":/", "--replicas", "2")
	l.must("down", "--dir", l.dir)
	if out := l.must("up", "--detach", "--dir", l.dir, "--mount", l.mount); !strings.Contains(out, "2 replicas per chunk") {
		t.Errorf("up should name the new default:\n%s", out)
	}
	l.Shell(l.mount, "cmp ../want link/file; head -c 64K ../want >sparse; truncate -s 32M sparse; sync sparse")
	if out := l.must("stat", ":/sparse"); !strings.Contains(out, "Stored: 128 KiB in 1 chunk") {
		t.Errorf("holes should take no space:\n%s", out)
	}
	if out := l.must("policy", "get", ":/a"); !strings.Contains(out, "replicas 2, min-replicas 2 (the cluster's default)") {
		t.Errorf("/a should follow the default:\n%s", out)
	}
}
