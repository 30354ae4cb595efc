package state

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
)

// eachFunction calls fn for each function outside the tests. receiver is empty unless it is a method.
func eachFunction(t *testing.T, fn func(file, receiver string, decl *ast.FuncDecl)) {
	names, _ := filepath.Glob("*.go")
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range file.Decls {
			if decl, ok := decl.(*ast.FuncDecl); ok {
				receiver := ""
				if decl.Recv != nil {
					receiver = strings.TrimPrefix(types.ExprString(decl.Recv.List[0].Type), "*")
				}
				fn(name, receiver, decl)
			}
		}
	}
}

// eachUse calls fn with the text of each selector, such as "s.inodes.mut", and the type of each
// composite literal, such as "editor{}". function is "receiver.name".
func eachUse(t *testing.T, fn func(file, function, use string)) {
	eachFunction(t, func(file, receiver string, decl *ast.FuncDecl) {
		ast.Inspect(decl, func(node ast.Node) bool {
			switch node := node.(type) {
			case *ast.SelectorExpr:
				fn(file, receiver+"."+decl.Name.Name, types.ExprString(node))
			case *ast.CompositeLit:
				if name, ok := node.Type.(*ast.Ident); ok {
					fn(file, receiver+"."+decl.Name.Name, name.Name+"{}")
				}
			}
			return true
		})
	})
}

func TestInodesChangeOnlyThroughOpen(t *testing.T) {
	for _, rule := range []struct{ use, only string }{
		{`^editor\{`, `^tables\.openUnseen$`},
		{`\.(inodes|dirs|colds|maps)\.mut$`, `^editor\.`},
		{`\.(preserve|preserveAbsence|preserveEntry|meter)$`, `^(editor\.|tables\.open$)`},
		// No snapshot shows what these change.
		{`\.openUnseen$`, `^(tables\.(open|sealChunk)|CopyChunks\.reflink|` +
			`(Access|AnnounceWrite|DissolveVolume|DropAssigned|MakeVolume|Restamp|SetPolicy|Unseal)\.apply)$`},
	} {
		pattern, only, seen := regexp.MustCompile(rule.use), regexp.MustCompile(rule.only), false
		eachUse(t, func(file, function, use string) {
			if pattern.MatchString(use) {
				if seen = true; !only.MatchString(function) {
					t.Errorf("%s: %s uses %s; change the inode through tables.open", file, function, use)
				}
			}
		})
		if !seen {
			t.Errorf("nothing matches %s any more", rule.use)
		}
	}
}

// The fields of a part are private to the files that implement it. Only the loader and connect,
// which build the tables, may also set them.
func TestPartsOwnTheirState(t *testing.T) {
	owners := map[string]*regexp.Regexp{}
	for part, files := range map[string]string{
		"trash": "^trash", "snapshots": "^(snapshot|versions)", "usage": "^usage", "quotas": "^quotas",
		"mirrors": "^mirrors", "tags": "^clonetags",
	} {
		field, _ := reflect.TypeFor[tables]().FieldByName(part)
		for inner := range field.Type.Fields() {
			owners[part+"."+inner.Name] = regexp.MustCompile(files)
		}
	}
	eachUse(t, func(file, function, use string) {
		path := strings.Split(use, ".")
		owner := owners[strings.Join(path[max(0, len(path)-2):], ".")]
		if owner != nil && !owner.MatchString(file) && !strings.HasPrefix(file, "load") && function != "tables.connect" {
			t.Errorf("%s: %s uses %s; give the part a method instead", file, function, use)
		}
	})
}
