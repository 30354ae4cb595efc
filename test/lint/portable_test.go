package lint

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	gopackages "golang.org/x/tools/go/packages"
)

// Type-checking from source finds what a cross build would, without compiling the standard library
// and gRPC once per platform.
func TestOtherPlatformsTypeCheck(t *testing.T) {
	if testing.Short() {
		t.Skip("loads every dependency from source")
	}
	for _, c := range []struct {
		os, arch string
		patterns []string
	}{
		{"linux", "arm64", []string{module + "/..."}},
		{"darwin", "arm64", []string{module + "/client", module + "/cmd/distrifs"}},
	} {
		loaded, err := gopackages.Load(&gopackages.Config{
			Mode: gopackages.LoadAllSyntax,
			Env:  append(os.Environ(), "GOOS="+c.os, "GOARCH="+c.arch, "CGO_ENABLED=0"),
		}, c.patterns...)
		if err != nil || len(loaded) < len(c.patterns) {
			t.Fatalf("%s/%s: loaded %d packages: %v", c.os, c.arch, len(loaded), err)
		}
		for p := range gopackages.Postorder(loaded) {
			for _, err := range p.Errors {
				t.Errorf("%s/%s: %v", c.os, c.arch, err)
			}
		}
	}
}

// runtimeTricks tie a program to one Go release or one number of cores.
var runtimeTricks = regexp.MustCompile(`go:linkname|GODEBUG|runtime\.GOMAXPROCS\([^0]`)

func TestNoRuntimeTricks(t *testing.T) {
	for _, p := range packages(t) {
		for _, name := range p.GoFiles {
			text, err := os.ReadFile(filepath.Join(p.Dir, name))
			if err != nil {
				t.Fatal(err)
			}
			if trick := runtimeTricks.Find(text); trick != nil {
				t.Errorf("%s/%s uses %s; leave the scheduler to Go", p.folder(), name, trick)
			}
		}
	}
}
