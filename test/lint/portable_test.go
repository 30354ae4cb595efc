package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	gopackages "golang.org/x/tools/go/packages"

	"github.com/distrifs/distrifs/internal/testsize"
)

// Type-checking from source finds what a cross build would, without compiling the standard library
// and gRPC once per platform.
func TestOtherPlatformsTypeCheck(t *testing.T) {
	testsize.Long(t)
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	root += "/"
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
			ParseFile: func(fset *token.FileSet, name string, src []byte) (*ast.File, error) {
				file, err := parser.ParseFile(fset, name, src, parser.SkipObjectResolution)
				if err == nil && !strings.HasPrefix(name, root) {
					dropBodies(file)
				}
				return file, err
			},
		}, c.patterns...)
		if err != nil || len(loaded) < len(c.patterns) {
			t.Fatalf("%s/%s: loaded %d packages: %v", c.os, c.arch, len(loaded), err)
		}
		for p := range gopackages.Postorder(loaded) {
			for _, err := range p.Errors {
				if strings.HasPrefix(p.PkgPath, module) || err.Kind != gopackages.TypeError {
					t.Errorf("%s/%s: %v", c.os, c.arch, err)
				}
			}
		}
	}
}

// dropBodies leaves the declarations of a dependency, which are all that our code needs.
func dropBodies(file *ast.File) {
	for _, decl := range file.Decls {
		if f, ok := decl.(*ast.FuncDecl); ok && f.Body != nil {
			f.Body.List = nil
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
