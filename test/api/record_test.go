package api

import (
	"cmp"
	"fmt"
	"go/constant"
	"go/format"
	"go/types"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// localMark qualifies the recorded package's own types while they are printed, so that the
// unexported ones that the API exposes can be found and declared too.
const localMark = "§"

var localType = regexp.MustCompile(localMark + `\.(\w+)`)

var qualifiedName = regexp.MustCompile(`\w+\.\w+`)

// resultName matches what the compiler calls the results of a function that ranges over an iterator.
var resultName = regexp.MustCompile(`#rv\d+ `)

// recorder prints the exported API of a package as Go declarations.
type recorder struct {
	pkg     *types.Package
	imports map[string]string // path by local name
}

// movedTypes returns the types that released defined and that current aliases from another package
// under the same name. That is compatible, but apidiff cannot follow it.
func movedTypes(released, current *types.Package) (moved []*types.Named) {
	for _, name := range released.Scope().Names() {
		before, _ := released.Scope().Lookup(name).(*types.TypeName)
		after, _ := current.Scope().Lookup(name).(*types.TypeName)
		if before == nil || after == nil || before.IsAlias() {
			continue
		}
		named, ok := types.Unalias(after.Type()).(*types.Named)
		if ok && named.Obj().Pkg() != current && named.Obj().Name() == name {
			moved = append(moved, named)
		}
	}
	return moved
}

// record prints the API of pkg. The moved types are printed as if pkg defined them.
func record(pkg *types.Package, moved ...*types.Named) ([]byte, error) {
	r := &recorder{pkg: pkg, imports: map[string]string{}}
	names := slices.DeleteFunc(pkg.Scope().Names(), func(name string) bool {
		return !pkg.Scope().Lookup(name).Exported()
	})
	local := map[string]string{} // the names of the moved types, by their qualified names
	for _, named := range moved {
		name := named.Obj().Name()
		for alias, ok := pkg.Scope().Lookup(name).Type().(*types.Alias); ok; alias, ok = alias.Rhs().(*types.Alias) {
			local[r.text(alias.Rhs())] = name // a type that has moved twice has two other names
		}
	}
	var head, body strings.Builder
	for i := 0; i < len(names); i++ {
		object := pkg.Scope().Lookup(names[i])
		for _, named := range moved {
			if named.Obj().Name() == names[i] {
				object = named.Obj()
			}
		}
		text := r.declaration(object)
		text = qualifiedName.ReplaceAllStringFunc(text, func(name string) string { return cmp.Or(local[name], name) })
		for _, match := range localType.FindAllStringSubmatch(text, -1) {
			if !slices.Contains(names, match[1]) {
				names = append(names, match[1])
			}
		}
		fmt.Fprintln(&body, localType.ReplaceAllString(text, "$1"))
	}
	fmt.Fprintln(&head, "package", pkg.Name())
	for _, name := range slices.Sorted(maps.Keys(r.imports)) {
		fmt.Fprintf(&head, "import %s %q\n", name, r.imports[name])
	}
	return format.Source([]byte(head.String() + resultName.ReplaceAllString(body.String(), "")))
}

func (r *recorder) qualify(pkg *types.Package) string {
	if pkg == r.pkg {
		return localMark
	}
	name := pkg.Name()
	for r.imports[name] != "" && r.imports[name] != pkg.Path() {
		name += "_"
	}
	r.imports[name] = pkg.Path()
	return name
}

func (r *recorder) text(t types.Type) string { return types.TypeString(t, r.qualify) }

func (r *recorder) declaration(object types.Object) string {
	switch o := object.(type) {
	case *types.Const:
		typ, value := r.text(o.Type()), o.Val().ExactString()
		if strings.HasPrefix(typ, "untyped ") {
			typ = ""
		}
		if o.Val().Kind() == constant.Float {
			value = "1.0 * " + value // the exact form is a fraction of integers
		}
		return fmt.Sprintf("const %s %s = %s", o.Name(), typ, value)
	case *types.TypeName:
		if named, ok := o.Type().(*types.Named); ok && !o.IsAlias() {
			return r.definedType(named)
		}
		return fmt.Sprintf("type %s = %s", o.Name(), r.text(types.Unalias(o.Type())))
	}
	return types.ObjectString(object, r.qualify)
}

func (r *recorder) definedType(named *types.Named) string {
	text := fmt.Sprintf("type %s %s", r.text(named), r.underlying(named))
	for method := range named.Methods() {
		if signature := method.Signature(); method.Exported() {
			text += fmt.Sprintf("\nfunc (%s) %s%s", r.text(signature.Recv().Type()), method.Name(),
				strings.TrimPrefix(r.text(signature), "func"))
		}
	}
	return text
}

// underlying omits unexported struct fields but keeps their effect on comparability.
func (r *recorder) underlying(named *types.Named) string {
	fields, ok := named.Underlying().(*types.Struct)
	if !ok {
		return r.text(named.Underlying())
	}
	text := "struct {\n"
	for field := range fields.Fields() {
		if field.Embedded() && (field.Exported() || field.Pkg() == r.pkg) { // a moved type's others cannot be named
			text += r.text(field.Type()) + "\n"
		} else if field.Exported() {
			text += field.Name() + " " + r.text(field.Type()) + "\n"
		}
	}
	if !types.Comparable(named) {
		text += "_ func()\n"
	}
	return text + "}"
}
