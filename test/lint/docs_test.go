package lint

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"unicode/utf8"

	"github.com/distrifs/distrifs/test/internal/manual"
)

// proseWidth is the column at which the manual wraps. Tables and code blocks may be wider.
const proseWidth = 100

// testMap is the page that names the tests for the promises on the users' pages.
const testMap = "test/PROMISES.md"

var (
	testFunc  = regexp.MustCompile(`(?m)^func (Test\w+)\(`)
	citedTest = regexp.MustCompile("`(Test[A-Z]\\w*)(/\\w+)?`")
	citedPath = regexp.MustCompile("`((?:chunk|client|cmd|fusefs|internal|meta|pipeline|proto|test)/[\\w/.-]*)`")
	link      = regexp.MustCompile(`\]\(([^)#:]*)(?:#([^)]+))?\)`)
	heading   = regexp.MustCompile(`^#+ (.*)`)
	guarantee = regexp.MustCompile(`(?m)^\*\*(G\d+)\. `)

	// citedPage matches a page named outside the manual, with an optional quoted heading before it.
	citedPage = regexp.MustCompile(`(?:"([^"\\]+)\\?" in )?\b(docs/[A-Z-]+\.md)(?:#([\w-]+))?`)
)

// contributorPages are the pages in docs/ that may describe the source. All others, and README.md,
// are for users.
var contributorPages = []string{"docs/ARCHITECTURE.md", "docs/CACHING.md", "docs/CONTRIBUTING.md"}

// releaseTable is the page whose table gives each release's commit.
const releaseTable = "docs/UPGRADING.md"

var (
	// sourceDetail matches a Go test, a source file or an op code of the log.
	sourceDetail = regexp.MustCompile(`\b(Test|Fuzz|Benchmark)[A-Z]\w*|[\w/-]+\.(go|proto)\b|(?i:\bop ?codes?\b)`)

	// commitHash also matches numbers and a few words; isCommit tells them apart.
	commitHash = regexp.MustCompile(`\b([0-9a-f]{7}|[0-9a-f]{40})\b`)
)

// repository holds what the manual may refer to.
type repository struct {
	files fs.FS
	pages map[string][]string // lines of each page, with code blocks blanked
	other map[string]string   // text of sources, scripts and the Makefile
	tests map[string]bool
}

func loadRepository(t *testing.T, files fs.FS) *repository {
	t.Helper()
	r := &repository{files, map[string][]string{}, map[string]string{}, map[string]bool{}}
	err := fs.WalkDir(files, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (name == ".git" || name == "bin" || name == "dist" || d.Name() == "testdata"):
			return fs.SkipDir // for a file, such as a worktree's .git, this would skip its siblings
		case !d.Type().IsRegular():
			return nil
		}
		text, err := fs.ReadFile(files, name)
		if path.Ext(name) == ".md" {
			r.pages[name] = withoutCodeBlocks(string(text))
			return err
		}
		r.other[name] = string(text)
		if strings.HasSuffix(name, "_test.go") {
			for _, match := range testFunc.FindAllStringSubmatch(string(text), -1) {
				r.tests[match[1]] = true
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func withoutCodeBlocks(text string) []string {
	lines, inBlock := strings.Split(text, "\n"), false
	for i, line := range lines {
		fence := strings.HasPrefix(strings.TrimSpace(line), "```")
		if inBlock || fence {
			lines[i] = ""
		}
		inBlock = inBlock != fence
	}
	return lines
}

// resolves reports whether the file exists and, if fragment is set, has that heading.
func (r *repository) resolves(name, fragment string) bool {
	if _, err := fs.Stat(r.files, path.Clean(name)); err != nil {
		return false
	}
	return fragment == "" || slices.ContainsFunc(r.pages[name], func(line string) bool {
		match := heading.FindStringSubmatch(line)
		return match != nil && manual.Anchor(match[1]) == fragment
	})
}

// pageProblems checks a page's links, the tests and paths that it cites, and its line width. Every
// row of a table whose last column is "Test" or "Tests" must cite a test.
func (r *repository) pageProblems(page string) (problems []string) {
	needsTest := false
	for i, line := range r.pages[page] {
		report := func(format string, args ...any) {
			problems = append(problems, fmt.Sprintf("%s:%d: ", page, i+1)+fmt.Sprintf(format, args...))
		}
		switch {
		case !strings.HasPrefix(line, "|"):
			needsTest = false
			if utf8.RuneCountInString(line) > proseWidth {
				report("wrap prose at %d columns", proseWidth)
			}
		case strings.HasSuffix(line, "| Test |") || strings.HasSuffix(line, "| Tests |"):
			needsTest = true
		case needsTest && !strings.HasPrefix(line, "|-") && !citedTest.MatchString(line):
			report("the row cites no test")
		}
		for _, match := range citedTest.FindAllStringSubmatch(line, -1) {
			table := "test/posix/testdata" + match[2] + ".txt"
			if !r.tests[match[1]] || match[2] != "" && !r.resolves(table, "") {
				report("there is no test %s", match[0])
			}
		}
		for _, match := range citedPath.FindAllStringSubmatch(line, -1) {
			if !r.resolves(match[1], "") {
				report("there is no file or directory %s", match[0])
			}
		}
		for _, match := range link.FindAllStringSubmatch(line, -1) {
			target := page
			if match[1] != "" {
				target = path.Join(path.Dir(page), match[1])
			}
			if !r.resolves(target, match[2]) {
				report("broken link %s", match[0][1:])
			}
		}
	}
	return problems
}

func isCommit(word string) bool {
	return strings.ContainsAny(word, "abcdef") && strings.ContainsAny(word, "0123456789")
}

func forUsers(page string) bool {
	return (page == "README.md" || path.Dir(page) == "docs") && !slices.Contains(contributorPages, page)
}

// audienceProblems checks that a users' page, code blocks included, names no Go test, source file,
// op code or commit.
func audienceProblems(page, text string) (problems []string) {
	if !forUsers(page) {
		return nil
	}
	for i, line := range strings.Split(text, "\n") {
		for _, detail := range sourceDetail.FindAllString(line, -1) {
			problems = append(problems, fmt.Sprintf("%s:%d: move %q to a page for contributors", page, i+1, detail))
		}
		if page == releaseTable && strings.HasPrefix(line, "|") {
			continue
		}
		for _, word := range commitHash.FindAllString(line, -1) {
			if isCommit(word) {
				problems = append(problems, fmt.Sprintf("%s:%d: name a release instead of the commit %s", page, i+1, word))
			}
		}
	}
	return problems
}

// citationProblems checks the pages and headings that a source file, script or Makefile names.
func (r *repository) citationProblems(name string) (problems []string) {
	for _, match := range citedPage.FindAllStringSubmatch(r.other[name], -1) {
		if !r.resolves(match[2], manual.Anchor(match[1])) || !r.resolves(match[2], match[3]) {
			problems = append(problems, fmt.Sprintf("%s: the manual has no %s", name, match[0]))
		}
	}
	return problems
}

// testedRows returns the first cell of each table row that cites a test.
func (r *repository) testedRows(page string) (cells []string) {
	for _, line := range r.pages[page] {
		if strings.HasPrefix(line, "|") && citedTest.MatchString(line) {
			cells = append(cells, strings.TrimSpace(strings.Split(line, "|")[1]))
		}
	}
	return cells
}

func thisRepository(t *testing.T) *repository { return loadRepository(t, os.DirFS("../..")) }

func TestManualReferencesResolve(t *testing.T) {
	r := thisRepository(t)
	readme := strings.Join(r.pages["README.md"], "\n")
	for page := range r.pages {
		for _, problem := range r.pageProblems(page) {
			t.Error(problem)
		}
		if path.Dir(page) == "docs" && !strings.Contains(readme, "]("+page+")") {
			t.Errorf("README.md does not link to %s", page)
		}
	}
	for name := range r.other {
		if name == "test/lint/docs_test.go" { // cites missing pages on purpose
			continue
		}
		for _, problem := range r.citationProblems(name) {
			t.Error(problem)
		}
	}
}

func TestManualNamesATestForEveryRule(t *testing.T) {
	r := thisRepository(t)
	for _, rules := range []struct {
		page, prefix string
		last         int
	}{{testMap, "G", 10}, {"docs/CONTRIBUTING.md", "L", 19}} {
		rows := r.testedRows(rules.page)
		for n := 1; n <= rules.last; n++ {
			if tag := fmt.Sprint(rules.prefix, n); !slices.Contains(rows, tag) {
				t.Errorf("%s has no row that names a test for %s", rules.page, tag)
			}
		}
	}
	for _, match := range guarantee.FindAllStringSubmatch(strings.Join(r.pages["docs/GUARANTEES.md"], "\n"), -1) {
		if !slices.Contains(r.testedRows(testMap), match[1]) {
			t.Errorf("%s has no row that names a test for the guarantee %s", testMap, match[1])
		}
	}
	if rows := len(r.testedRows(testMap)); rows < 100 {
		t.Errorf("%s has only %d rows that name a test; it must also cover docs/POSIX.md", testMap, rows)
	}
}

func TestManualForUsersNamesNoSource(t *testing.T) {
	r := thisRepository(t)
	for page := range r.pages {
		text, err := fs.ReadFile(r.files, page)
		if err != nil {
			t.Fatal(err)
		}
		for _, problem := range audienceProblems(page, string(text)) {
			t.Error(problem)
		}
	}
}

func TestManualAudienceCheckFindsProblems(t *testing.T) {
	const details = "`TestThere` in `meta/a.go` and b.proto checks op code 28 of 609711c"
	for _, c := range []struct {
		page, text string
		want       int
	}{
		{"docs/A.md", details, 5},
		{"README.md", "```\ngo test -bench BenchmarkThere\n```", 1},
		{"docs/A.md", "Tests of 0.1.0 defaced 1048576 files; see go.mod and `proto.KindOf`", 0},
		{"docs/A.md", "| 0.1.0 | 609711c |", 1},
		{releaseTable, "| 0.1.0 | 609711c |\nUpgrade from 609711c", 1},
		{"docs/CACHING.md", details, 0},
		{testMap, details, 0},
	} {
		if got := audienceProblems(c.page, c.text); len(got) != c.want {
			t.Errorf("%s with %q: got %q, want %d problems", c.page, c.text, got, c.want)
		}
	}
}

func TestPackageMapIsComplete(t *testing.T) {
	r := thisRepository(t)
	for _, parent := range []string{"client/internal", "meta/internal"} {
		list := path.Join(path.Dir(parent), "README.md")
		page := strings.Join(r.pages[list], "\n")
		entries, err := fs.ReadDir(r.files, parent)
		if err != nil {
			t.Fatal(err)
		}
		for _, entry := range entries {
			name := path.Join(parent, entry.Name())
			if entry.IsDir() && !strings.Contains(page, "`"+name+"`") {
				t.Errorf("add %s to the package map in %s", name, list)
			}
		}
	}
}

func TestManualChecksFindProblems(t *testing.T) {
	const table = "| Call | Test |\n|---|---|\n"
	for _, c := range []struct {
		page, source string
		want         int
	}{
		{page: "`TestThere`, `TestThere/open` and `meta/a_test.go` in `meta/`"},
		{page: "`TestAbsent`, `TestThere/absent` and `meta/absent.go`", want: 3},
		{page: "# Top\n[a](#top) [b](B.md#the-masters-disk) [c](../meta) [d](https://example.com/#x)"},
		{page: "[a](#absent) [b](B.md#absent) [c](ABSENT.md) [d](B.md#comment)", want: 4},
		{page: table + "| open | `TestThere` |\n\n| Call | Effect |\n|---|---|\n| read | none |"},
		{page: table + "| open | none |", want: 1},
		{page: "```\n[a](ABSENT.md) " + strings.Repeat("x", proseWidth) + "\n```"},
		{page: strings.Repeat("x", proseWidth+1), want: 1},
		{source: `docs/B.md, docs/B.md#the-masters-disk, "The master's disk" in docs/B.md`},
		{source: `docs/ABSENT.md, docs/B.md#absent, "Absent" in docs/B.md, \"Absent\" in docs/B.md`, want: 4},
	} {
		r := loadRepository(t, fstest.MapFS{
			".git":                         {Data: []byte("gitdir: elsewhere")},
			"docs/A.md":                    {Data: []byte(c.page)},
			"docs/B.md":                    {Data: []byte("## The master's disk\n```\n# comment\n```")},
			"Makefile":                     {Data: []byte(c.source)},
			"meta/a_test.go":               {Data: []byte("func TestThere(t *testing.T) {}")},
			"test/posix/testdata/open.txt": {},
		})
		got := append(r.pageProblems("docs/A.md"), r.citationProblems("Makefile")...)
		if len(got) != c.want {
			t.Errorf("page %q, source %q: got %q, want %d problems", c.page, c.source, got, c.want)
		}
	}
}
