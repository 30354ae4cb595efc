package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"testing"
)

// maxMethods bounds the methods that one type declares. A larger type has several jobs.
const maxMethods = 170

// receiverOf returns the name of the type that declares a method.
func receiverOf(method *ast.FuncDecl) string {
	for node := range ast.Preorder(method.Recv.List[0].Type) {
		if name, ok := node.(*ast.Ident); ok {
			return name.Name
		}
	}
	return ""
}

func TestTypesHaveFewMethods(t *testing.T) {
	for _, p := range packages(t) {
		methods := map[string]int{}
		for _, name := range p.GoFiles {
			file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, name), nil, parser.ParseComments|parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			if ast.IsGenerated(file) {
				continue
			}
			for _, decl := range file.Decls {
				if fn, ok := decl.(*ast.FuncDecl); ok && fn.Recv != nil {
					methods[receiverOf(fn)]++
				}
			}
		}
		for name, count := range methods {
			if count > maxMethods {
				t.Errorf("%s.%s has %d methods, and the limit is %d; give a part of its state a type of its own", p.folder(), name, count, maxMethods)
			}
		}
	}
}
