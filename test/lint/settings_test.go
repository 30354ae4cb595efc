package lint

import (
	"path"
	"regexp"
	"strings"
	"testing"
)

// declaredFlag matches the name in a declaration of a flag.
var declaredFlag = regexp.MustCompile(`(?:flags\.\w+\((?:&[\w.]+, )?|Flag\([\w.]+, )"([a-z-]+)", `)

func TestManualListsEverySetting(t *testing.T) {
	r := thisRepository(t)
	page, found := strings.Join(r.pages["docs/SETTINGS.md"], "\n"), 0
	for name, text := range r.other {
		dir := path.Dir(name)
		if dir != "cmd/distrifs-master" && dir != "cmd/distrifs-chunkd" || strings.HasSuffix(name, "_test.go") {
			continue
		}
		for _, match := range declaredFlag.FindAllStringSubmatch(text, -1) {
			found++
			if !strings.Contains(page, "`--"+match[1]+"`") {
				t.Errorf("docs/SETTINGS.md lacks --%s of %s", match[1], name)
			}
		}
	}
	if found < 30 {
		t.Errorf("found only %d flags in the source", found)
	}
}
