package lint

import (
	"go/scanner"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// destructive matches advice to clear a server's directory. A server cannot know that it is not the
// last copy, so it advises to keep the directory and use a new one.
var destructive = regexp.MustCompile(`(?i)\b((empty|wipe|erase|delete|clear) (the|its|this|that|their) (data )?(director|disk)` +
	`|(use|with|on|or) (an )?empty (director|ones)|director(y|ies) can be deleted)`)

func TestNoMessageAdvisesDestroyingData(t *testing.T) {
	allowed := regexp.MustCompile(`do not erase|Starting on an empty directory creates`)
	for _, p := range packages(t) {
		if within(p.folder(), "test") {
			continue
		}
		for _, name := range p.GoFiles {
			source, err := os.ReadFile(filepath.Join(p.Dir, name))
			if err != nil {
				t.Fatal(err)
			}
			var s scanner.Scanner
			s.Init(token.NewFileSet().AddFile(name, -1, len(source)), source, nil, 0)
			for _, kind, text := s.Scan(); kind != token.EOF; _, kind, text = s.Scan() {
				if kind == token.STRING && destructive.MatchString(text) && !allowed.MatchString(text) {
					t.Errorf("%s/%s: %s", p.folder(), name, text)
				}
			}
		}
	}
}
