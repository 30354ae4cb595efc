package accounts

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// withGetent returns the users of a host whose getent is a script, and a function that counts its
// runs.
func withGetent(t *testing.T, script string) (*Database, func() int) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "getent"), []byte("#!/bin/sh\necho >>\"$0.runs\"\n"+script), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	return &Database{name: Users.name}, func() int {
		runs, _ := os.ReadFile(filepath.Join(dir, "getent.runs"))
		return len(runs)
	}
}

func TestAccountsOfTheNameService(t *testing.T) {
	users, runs := withGetent(t, `shift; status=0
		for key; do case $key in 0|root) echo root:x:0:0::/:;; 41001|'AD\Ann') printf '%s\n' 'ad\ann:*:41001:100::/:';; *) status=2;; esac; done; exit $status`)
	users.Prefetch([]uint32{0, 41001, 41002})
	if got := users.Name(0) + " " + users.Name(41001) + " " + users.Name(41002); got != `root ad\ann 41002` || runs() != 1 {
		t.Errorf("%s, after %d runs", got, runs())
	}
	for name, want := range map[string]uint32{`AD\Ann`: 41001, "root": 0, "41002": 41002} {
		if id, err := users.ID(name); id != want || err != nil {
			t.Errorf("%s is %d, %v", name, id, err)
		}
	}
	for _, name := range []string{"absent", "", "--help", "+41001", "4294967295"} {
		if id, err := users.ID(name); !errors.Is(err, ErrUnknown) {
			t.Errorf("%q is %d, %v", name, id, err)
		}
	}
}

func TestABrokenNameServiceIsNoUnknownUser(t *testing.T) {
	users, runs := withGetent(t, "exit 1")
	if got := users.Name(41001) + " " + users.Name(41002); got != "41001 41002" || runs() != 1 {
		t.Errorf("%s, after %d runs", got, runs())
	}
	if _, err := users.ID("ann"); err == nil || !strings.Contains(err.Error(), "name service") {
		t.Errorf("got %v", err)
	}
}

func TestAHostWithoutGetentHasItsLocalAccounts(t *testing.T) {
	for _, d := range []*Database{Users, Groups} {
		for _, key := range []string{"0", "root"} {
			if found := d.withoutGetent([]string{key, "no such name"}); len(found) != 1 || found[0] != "root" {
				t.Errorf("%s %s: %v", d.name, key, found)
			}
		}
	}
}
