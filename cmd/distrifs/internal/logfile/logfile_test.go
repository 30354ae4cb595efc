//go:build linux

package logfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestLogsArePrivate(t *testing.T) {
	for name, before := range map[string]func(path string) error{
		"new": func(string) error { return nil },
		"readable": func(path string) error {
			return errors.Join(os.WriteFile(path, nil, 0o644), os.WriteFile(path+".1", nil, 0o644))
		},
	} {
		path := filepath.Join(t.TempDir(), "x.log")
		if err := before(path); err != nil {
			t.Fatal(err)
		}
		log, _, err := Open(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(log.Truncate(maxSize), log.Close(), Rotate(path)); err != nil {
			t.Fatal(err)
		}
		for _, path := range []string{path, path + ".1"} {
			if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 {
				t.Errorf("%s %s: %v, %v", name, path, info, err)
			}
		}
	}
}

func TestLogsAreBounded(t *testing.T) {
	path := filepath.Join(t.TempDir(), "x.log")
	log, size, err := Open(path)
	if err != nil || size != 0 {
		t.Fatal(size, err)
	}
	defer log.Close()
	if _, err := log.WriteString(strings.Repeat("old line\n", 10)); err != nil {
		t.Fatal(err)
	}
	if got := Tail(path, 9*8, 3); !slices.Equal(got, []string{"old line", "old line"}) {
		t.Errorf("tail %q", got)
	}
	if err := Rotate(path); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(path + ".1"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a short log was rotated: %v", err)
	}
	if err := os.Truncate(path, maxSize); err != nil {
		t.Fatal(err)
	}
	if err := Rotate(path); err != nil {
		t.Fatal(err)
	}
	if _, err := log.WriteString("new line\n"); err != nil { // the writer notices nothing
		t.Fatal(err)
	}
	if got := Tail(path, 90, 3); !slices.Equal(got, []string{"new line"}) {
		t.Errorf("tail after the rotation %q", got)
	}
	if info, err := os.Stat(path + ".1"); err != nil || info.Size() != maxSize {
		t.Errorf("the part before: %v, %v", info, err)
	}
}
