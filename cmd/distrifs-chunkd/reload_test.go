package main

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/chunk"
)

func TestAReloadAddsOnlySeparateDirectoriesThatExist(t *testing.T) {
	t.Chdir(t.TempDir())
	err := errors.Join(chunk.Format("disk"), os.Mkdir("disk/sub", 0o700), os.Symlink("disk/sub", "link"),
		os.MkdirAll("disk2/sub", 0o700), os.Mkdir("disk3", 0o700))
	if err != nil {
		t.Fatal(err)
	}
	passed := errors.New("passed")
	for dirs, want := range map[string]string{
		"disk typo": "does not exist", "disk disk/sub": "lies inside", "disk/sub": "lies inside", "disk link": "lies inside",
		"disk disk2 disk2/sub": "contains", "disk disk3/": "passed",
	} {
		r := reloader{
			read:  func() ([]string, error) { return strings.Fields(dirs), nil },
			check: func(string) error { return passed }, inUse: []string{"disk"},
		}
		if err := r.reload(nil); !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", dirs, err, want)
		}
	}
}

func TestAReloadReadsTheSettingsAsAStartDoes(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, c := range []struct{ flags, file, want string }{
		{"", "dir=/a,/b", `^\[/a /b\] <nil> $`},
		{"", "dir=/a\nDISTRIFS_DRI=/b", `:2: .* has no setting "DISTRIFS_DRI"`},
		{"--dir /a", "DISTRIFS_DRI=/b", "has no setting"},
		{"", "dir=/a\nscrub-period=often", ":2: invalid argument"},
		{"", "dir=/a\nopen-chunks=0", "must be positive"},
		{"", "dir=/a\npprof=on", "needs --http"},
		{"", "rack=r", "--dir is required"},
		{"--dir /a", "dir=/a,/b", `^\[\] <nil> .*WARN.*overrides them`},
		{"--dir /a --dir /b", "dir=/b/,/a", `^\[\] <nil> $`},
		{"--dir /a", "rack=r", `^\[\] <nil> $`},
	} {
		if err := os.WriteFile("conf", []byte(c.file), 0o600); err != nil {
			t.Fatal(err)
		}
		var log strings.Builder
		dirs, err := rereadDirs(t.Context(), strings.Fields("--config conf "+c.flags), slog.New(slog.NewTextHandler(&log, nil)))
		if got := fmt.Sprintf("%v %v %s", dirs, err, &log); !regexp.MustCompile(c.want).MatchString(got) {
			t.Errorf("%q with %q: got %q, want %s", c.file, c.flags, got, c.want)
		}
	}
}
