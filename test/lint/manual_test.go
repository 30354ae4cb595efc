package lint

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/internal/manual"
)

func TestEverySampleHasATest(t *testing.T) {
	samples, err := manual.Samples(os.DirFS("../.."))
	if err != nil || len(samples) == 0 {
		t.Fatalf("found %d samples: %v", len(samples), err)
	}
	var tests strings.Builder
	for name, text := range thisRepository(t).other {
		if path.Dir(name) == "test/operators" {
			tests.WriteString(text)
		}
	}
	for name := range samples {
		if !strings.Contains(tests.String(), strconv.Quote(name)) {
			t.Errorf("no test in test/operators runs the sample %q", name)
		}
	}
}

func TestManualIsShort(t *testing.T) {
	const maxTotal, maxUserPage = 240_000, 12_000 // bytes
	total, r := 0, thisRepository(t)
	for page := range r.pages {
		if page != "README.md" && page != "CHANGELOG.md" && path.Dir(page) != "docs" {
			continue
		}
		text, err := fs.ReadFile(r.files, page)
		if err != nil {
			t.Fatal(err)
		}
		if total += len(text); len(text) > maxUserPage && !slices.Contains(contributorPages, page) {
			t.Errorf("%s has %d bytes, and may have %d", page, len(text), maxUserPage)
		}
	}
	if total == 0 || total > maxTotal {
		t.Errorf("the manual has %d bytes, and may have %d", total, maxTotal)
	}
}

var (
	history  = regexp.MustCompile(`(?i)(^|[^.\w])0\.\d+\.0\b|feature\s+level`)
	codeSpan = regexp.MustCompile("`[^`]*`")
)

// tellsHistory reports whether prose mentions a release or a feature level, other than to point to
// the page on upgrading.
func tellsHistory(line string) bool {
	return history.MatchString(codeSpan.ReplaceAllString(line, "")) && !strings.Contains(line, path.Base(releaseTable))
}

func TestOnlyUpgradingTellsOfOldReleases(t *testing.T) {
	for line, want := range map[string]bool{
		"Clients of 0.2.0 cannot": true, "It needs Feature level 10.": true,
		"Run `distrifs feature-level` on 10.0.1.0": false, "See [feature levels](UPGRADING.md)": false,
	} {
		if tellsHistory(line) != want {
			t.Errorf("%q: want %v", line, want)
		}
	}
	for page, lines := range thisRepository(t).pages {
		if !forUsers(page) || page == releaseTable {
			continue
		}
		if i := slices.IndexFunc(lines, tellsHistory); i >= 0 {
			t.Errorf("%s:%d: move old releases and feature levels to %s", page, i+1, releaseTable)
		}
	}
}
