package api

import (
	"go/types"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
)

// intendedFile lists the exports that the next release adds on purpose.
const intendedFile = "testdata/unreleased.txt"

// exportedNames lists the exports of a package as "dir.Name", and the fields and methods of its
// types, including promoted ones, as "dir.Type.Name".
func exportedNames(pkg *types.Package) (names []string) {
	for _, name := range pkg.Scope().Names() {
		object := pkg.Scope().Lookup(name)
		if !object.Exported() {
			continue
		}
		name = strings.TrimPrefix(pkg.Path(), module) + "." + name
		names = append(names, name)
		if _, isType := object.(*types.TypeName); isType {
			for _, member := range members(object.Type()) {
				if member.Exported() {
					names = append(names, name+"."+member.Name())
				}
			}
		}
	}
	return names
}

func members(t types.Type) []types.Object {
	list := fieldsOf(t)
	if !types.IsInterface(t) {
		t = types.NewPointer(t)
	}
	for method := range types.NewMethodSet(t).Methods() {
		list = append(list, method.Obj())
	}
	return list
}

// fieldsOf also looks into unexported embedded structs, whose fields have no other name.
func fieldsOf(t types.Type) (list []types.Object) {
	if pointer, ok := t.(*types.Pointer); ok {
		t = pointer.Elem()
	}
	if fields, ok := t.Underlying().(*types.Struct); ok {
		for field := range fields.Fields() {
			if list = append(list, field); field.Embedded() && !field.Exported() {
				list = append(list, fieldsOf(field.Type())...)
			}
		}
	}
	return list
}

// unintended returns the new names that no pattern allows, and the patterns that allow none. The
// members of a new type come with it.
func unintended(current, released, patterns []string) (names, unused []string) {
	isReleased := map[string]bool{}
	for _, name := range released {
		isReleased[name] = true
	}
	unused = slices.Clone(patterns)
	for _, name := range current {
		owner := strings.TrimSuffix(name, path.Ext(name))
		if isReleased[name] || strings.Contains(owner, ".") && !isReleased[owner] {
			continue
		}
		allows := func(pattern string) bool {
			ok, _ := path.Match(pattern, name)
			return ok
		}
		if unused = slices.DeleteFunc(unused, allows); !slices.ContainsFunc(patterns, allows) {
			names = append(names, name)
		}
	}
	return names, unused
}

func TestNewExportsAreIntended(t *testing.T) {
	imports, paths := compile(t, "../..")
	var current, released, patterns []string
	for _, pkg := range publicPackages(t, imports, paths) {
		current = append(current, exportedNames(pkg)...)
	}
	for _, archive := range releases(t) {
		for _, file := range archive.Files {
			released = append(released, exportedNames(parse(t, file.Name, file.Data, imports))...)
		}
	}
	list, err := os.ReadFile(intendedFile)
	check(t, err)
	for line := range strings.Lines(string(list)) {
		line, _, _ = strings.Cut(line, "#")
		patterns = append(patterns, strings.Fields(line)...)
	}
	names, unused := unintended(current, released, patterns)
	for _, name := range names {
		t.Errorf("%s is new; unexport it, move it under internal/, or add it to %s", name, intendedFile)
	}
	for _, pattern := range unused {
		t.Errorf("%s matches no new export; remove it from %s", pattern, intendedFile)
	}
}

func TestNewExportsAreNoticed(t *testing.T) {
	const before = "type T struct{ A int; e }; type e struct{}; type I interface{ M() };"
	released := exportedNames(parse(t, "p", []byte("package p;"+before), nil))
	for _, c := range []struct{ after, patterns, want string }{
		{before + "func f()", "", ""},
		{before + "func F(); const C = 1", "", "p.C p.F"},
		{before + "func F(); const C = 1", "p.C p.Gone", "p.F p.Gone"},
		{before + "func (*T) M()", "", "p.T.M"},
		{before + "func (e) M()", "p.T", "p.T.M p.T"},
		{before + "type U struct{ B int }", "p.U*", ""},
		{"type T struct{ A, B int; e }; type e struct{ C int }; type I interface{ M(); N() }", "", "p.I.N p.T.B p.T.C"},
	} {
		current := exportedNames(parse(t, "p", []byte("package p;"+c.after), nil))
		names, unused := unintended(current, released, strings.Fields(c.patterns))
		if got := strings.Join(append(names, unused...), " "); got != c.want {
			t.Errorf("%q with %q: reported %q, want %q", c.after, c.patterns, got, c.want)
		}
	}
}
