package version

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/testsize"
)

func TestBuildVersion(t *testing.T) {
	vcs := []debug.BuildSetting{{Key: "vcs.revision", Value: "0123456789abcdef"}, {Key: "vcs.modified", Value: "true"}}
	for _, c := range []struct {
		module   string
		settings []debug.BuildSetting
		commit   string
		modified bool
	}{
		{"v1.2.3", vcs, "0123456789abcdef", true},
		{"(devel)", vcs, "0123456789abcdef", true},
		{"v0.0.0-20261227091127-33fe1020c00f", nil, "33fe1020c00f", false},
		{"v0.2.1-0.20261227091127-33fe1020c00f", nil, "33fe1020c00f", false},
		{"v1.2.3", nil, "", false},
		{"(devel)", nil, "", false},
	} {
		commit, modified := recordedCommit(&debug.BuildInfo{Main: debug.Module{Version: c.module}, Settings: c.settings})
		if commit != c.commit || modified != c.modified {
			t.Errorf("%s %v: commit %q, modified %v", c.module, c.settings, commit, modified)
		}
	}
}

func TestVersionFileIsValid(t *testing.T) {
	if !regexp.MustCompile(`^\d+\.\d+\.\d+(-[0-9A-Za-z.]+)?\n$`).MatchString(versionFile) {
		t.Errorf("VERSION holds %q; expected one line like 1.2.3 or 1.2.3-dev", versionFile)
	}
}

const printer = `package main

import (
	"fmt"

	"github.com/distrifs/distrifs/cmd/internal/version"
)

func main() { fmt.Print(version.Current(), "|", version.Current().ID()) }
`

// shell runs a script in dir, with a git that ignores the user's settings and has a fixed clock.
func shell(t *testing.T, dir, script string) string {
	t.Helper()
	cmd := exec.Command("bash", "-ec", script)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "GOFLAGS=-trimpath -gcflags=all=-dwarf=false", "GOWORK=off", "VERSION=",
		"GIT_CONFIG_GLOBAL=/dev/null", "GIT_CONFIG_NOSYSTEM=1", "GIT_COMMITTER_DATE=2026-01-02T03:04:05Z",
		"GIT_AUTHOR_NAME=a", "GIT_AUTHOR_EMAIL=a@a", "GIT_COMMITTER_NAME=a", "GIT_COMMITTER_EMAIL=a@a")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

// The test builds a program from a small repository that holds this package and packaging/build.
func TestVersionOfEachKindOfSource(t *testing.T) {
	testsize.Long(t)
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("needs git, which is not installed")
	}
	origin := t.TempDir()
	t.Setenv("ORIGIN", origin)
	shell(t, ".", `mkdir -p "$ORIGIN"/{cmd/internal/version,packaging}
		cp version.go .gitattributes "$ORIGIN/cmd/internal/version"
		cp ../../../packaging/build "$ORIGIN/packaging"`)
	files := map[string]string{
		"go.mod":                       "module github.com/distrifs/distrifs\ngo 1.27\n",
		"cmd/main.go":                  printer,
		"cmd/internal/version/VERSION": "1.2.0-dev\n",
		"cmd/internal/version/ARCHIVE": "$Format:%H %ct$\n", // ours is filled in if this is an archive
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(origin, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if archiveFile != files["cmd/internal/version/ARCHIVE"] && !archiveCommit.MatchString(archiveFile) {
		t.Fatalf("ARCHIVE holds %q", archiveFile)
	}
	shell(t, origin, "git init -q; git add .; git commit -qm first")

	const (
		clone    = `git clone -q "$ORIGIN" .;`
		worktree = `git -C "$ORIGIN" worktree add -q --detach "$PWD";`
		archive  = `git -C "$ORIGIN" archive HEAD | tar x;`
		release  = `echo 1.2.0 >cmd/internal/version/VERSION; git commit -qam release;`
		edit     = `echo >>cmd/main.go;`

		clean    = "1.2.0-dev (HASH)|1.2.0-dev+HASH"
		modified = "1.2.0-dev (HASH, modified)|1.2.0-dev+HASH.modified"
		unknown  = "1.2.0-dev|1.2.0-dev"
		snapshot = "1.2.0-dev.20260102030405.gHASH"
	)
	for _, c := range []struct {
		name, setup string
		plain       string // the program from go build
		packaged    string // the program from packaging/build
		pkg         string // the version of the package
	}{
		{"clone", clone, clean, clean, snapshot},
		{"modified clone", clone + edit, modified, modified, snapshot + ".dirty"},
		{"untracked file", clone + "touch new", modified, modified, snapshot + ".dirty"},
		{"worktree", worktree + edit, modified, modified, snapshot + ".dirty"},
		{"archive", archive, clean, clean, snapshot},
		{"copy", clone + "rm -rf .git", unknown, unknown, "1.2.0-dev"},
		{"release", clone + release, "1.2.0 (HASH)|1.2.0+HASH", "1.2.0 (HASH)|1.2.0+HASH", "1.2.0"},
		{"modified release", clone + release + edit, "1.2.0 (HASH, modified)|1.2.0+HASH.modified",
			"1.2.0 (HASH, modified)|1.2.0+HASH.modified", snapshot + ".dirty"},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			shell(t, dir, c.setup)
			hash := shell(t, dir, `[ -e .git ] || cd "$ORIGIN"; git rev-parse HEAD`)[:commitDigits]
			expect := func(script, want string) {
				t.Helper()
				if got, want := shell(t, dir, script), strings.ReplaceAll(want, "HASH", hash); got != want {
					t.Errorf("%s: got %q, want %q", script, got, want)
				}
			}
			const linked = `go run -ldflags "$(packaging/build --version | tail -1)" ./cmd`
			expect("go run -buildvcs=true ./cmd", c.plain) // as go build does by default
			expect(linked, c.packaged)
			expect("packaging/build --version | sed -n 1p", c.pkg)
			expect("export VERSION=v7.8.9-rc1;"+linked, "7.8.9-rc1|7.8.9-rc1")
		})
	}
}
