package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// In a template, these stand for the variable parts of a message.
const (
	quotedPart = "\x01"
	barePart   = "\x02"
)

var (
	formatVerb = regexp.MustCompile(`%[-+# 0-9.]*(?:\[(\d+)\])?([a-zA-Z%])`)

	// unquotedArgument matches a bare part in a command. The command is known by its program and by
	// what sets it off from the sentence. A flag that is advised alone counts too.
	unquotedArgument = func() *regexp.Regexp {
		const (
			ours    = `distrifs(?:-\w+)?`
			others  = `(?:sudo|u?mount|fusermount3?|mkdir|mv|cp|rm|ls|cd|ch(?:own|mod|attr)|fuser|kill|tail|systemctl|journalctl|ssh|scp|export)`
			word    = `[^\s'();` + barePart + `]`
			midWord = `(?:` + word + `*[^\s'();:,.` + barePart + `])` // does not end a clause
		)
		return regexp.MustCompile(`(?:(?:['(]|&& |[:\n] +|\b(?:run|with|try) )(?:` + ours + `|` + others + `)|^ +` + ours + `)` +
			`(?:(?: ` + midWord + `)* ` + word + `*)?` + barePart +
			`|(?:^ |\b(?:with|needs?|add|use|pass|give|set|try|in) '?)--[\w-]+[ =]` + word + `*` + barePart)
	}()

	// By convention, a variable, field or function with such a name holds quoted text.
	quotedName = regexp.MustCompile(`^(Words?|Itoa|quoted\w*)$`)
)

// template returns the text of a concatenation or of a formatting call.
func template(node ast.Node) string {
	switch e := node.(type) {
	case *ast.BasicLit:
		text, _ := strconv.Unquote(e.Value)
		return text
	case *ast.BinaryExpr:
		if e.Op == token.ADD {
			return template(e.X) + template(e.Y)
		}
	case *ast.Ident:
		if quotedName.MatchString(e.Name) {
			return quotedPart
		}
		if e.Obj != nil && e.Obj.Kind == ast.Con { // known only within its file
			if spec := e.Obj.Decl.(*ast.ValueSpec); len(spec.Values) == 1 {
				return template(spec.Values[0])
			}
		}
	case *ast.SelectorExpr:
		return template(e.Sel)
	case *ast.CallExpr:
		if template(e.Fun) == quotedPart {
			return quotedPart
		}
		for i, arg := range e.Args {
			if format := template(arg); formatVerb.MatchString(format) && i+1 < len(e.Args) {
				return formatted(format, e.Args[i+1:])
			}
		}
	}
	return barePart
}

func formatted(format string, args []ast.Expr) string {
	next := 0
	return formatVerb.ReplaceAllStringFunc(format, func(verb string) string {
		match := formatVerb.FindStringSubmatch(verb)
		if match[2] == "%" {
			return "%"
		}
		if index, err := strconv.Atoi(match[1]); err == nil {
			next = index - 1
		}
		switch next++; {
		case strings.Contains("dxof", match[2]):
			return quotedPart
		case next > len(args) || match[2] == "q": // a shell expands what is in Go's quotes
			return barePart
		}
		return template(args[next-1])
	})
}

// unquotedCommands calls report for each message with a command that has an unquoted variable part.
func unquotedCommands(root ast.Node, report func(at token.Pos, command string)) {
	var seen []string
	ast.Inspect(root, func(node ast.Node) bool {
		switch node.(type) {
		case ast.Stmt, ast.Decl:
			seen = nil
		case *ast.BinaryExpr, *ast.CallExpr:
			for _, command := range unquotedArgument.FindAllString(template(node), -1) {
				if !slices.Contains(seen, command) {
					seen = append(seen, command)
					report(node.Pos(), strings.NewReplacer(quotedPart, "WORD", barePart, "???").Replace(command))
				}
			}
		}
		return true
	})
}

func TestPrintedCommandsAreQuoted(t *testing.T) {
	files := token.NewFileSet()
	for _, p := range packages(t) {
		if within(p.folder(), "test") || within(p.folder(), "proto/pb") {
			continue
		}
		for _, name := range p.GoFiles {
			file, err := parser.ParseFile(files, filepath.Join(p.Dir, name), nil, 0)
			if err != nil {
				t.Fatal(err)
			}
			unquotedCommands(file, func(at token.Pos, command string) {
				t.Errorf("%s/%s:%d: %q: use printable.Word, or name text that is quoted already quoted...",
					p.folder(), name, files.Position(at).Line, command)
			})
		}
	}
}

func TestQuotingRuleBites(t *testing.T) {
	for source, want := range map[string]bool{
		`fmt.Errorf("stop it with 'distrifs down --dir %s'", dir)`:                      true,
		`fmt.Errorf("stop it with 'distrifs down --dir %q'", dir)`:                      true,
		`fmt.Errorf("%s: run 'umount -l %[1]s'", dir)`:                                  true,
		`"create it (mkdir -p " + path + ")"`:                                           true,
		`"see 'distrifs quota get :" + output.Printable(path) + "'"`:                    true,
		`fmt.Sprintf("start it with --dir %s", dir)`:                                    true,
		`fmt.Errorf("%s: run 'distrifs down --dir %s'", dir, printable.Word(dir))`:      false,
		`fmt.Errorf("run 'distrifs decommission %d' or 'distrifs status': %w", n, err)`: false,
		`fmt.Errorf("mount %s: %w", path, err)`:                                         false,
	} {
		expr, err := parser.ParseExpr(source)
		if err != nil {
			t.Fatal(err)
		}
		got := false
		if unquotedCommands(expr, func(token.Pos, string) { got = true }); got != want {
			t.Errorf("%s: reported is %v, want %v", source, got, want)
		}
	}
}
