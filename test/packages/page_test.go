package packages

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/test/internal/expect"
)

var (
	codeBlock   = regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```$")
	placeholder = regexp.MustCompile(`\b([A-Z]+)_TOKEN\b`)
	joinLine    = regexp.MustCompile(`distrifs setup --join .*`)
	note        = regexp.MustCompile(`(?m)^Note: .*\n`)
)

// codeBlocks returns a manual page's blocks in one language.
func codeBlocks(t *testing.T, name, language string) (blocks []string) {
	page, err := os.ReadFile("../../docs/" + name)
	expect.NoError(t, err)
	for _, match := range codeBlock.FindAllStringSubmatch(string(page), -1) {
		if match[1] == language {
			blocks = append(blocks, match[2])
		}
	}
	if len(blocks) == 0 {
		t.Fatalf("the page has no %s block", language)
	}
	return blocks
}

// followGuide also checks the guide's sample of output, in which three dots stand for any text.
func followGuide(t *testing.T, hosts []*host) {
	out := typeBlocks(t, hosts, codeBlocks(t, "GETTING-STARTED.md", "sh"))
	sample := strings.ReplaceAll(regexp.QuoteMeta(codeBlocks(t, "GETTING-STARTED.md", "text")[0]), `\.\.\.`, "(?s:.*)")
	if !regexp.MustCompile(sample).MatchString(note.ReplaceAllString(out, "")) {
		t.Error("the output differs from the guide's sample")
	}
}

// typeBlocks types each shell block on the hosts that its first line names, and pastes the tokens
// that earlier blocks printed. It returns all output.
func typeBlocks(t *testing.T, hosts []*host, blocks []string) (all string) {
	tokens := map[auth.Role][]string{}
	paste := func(name string) string {
		role := auth.Role(strings.ToLower(strings.TrimSuffix(name, "_TOKEN")))
		if len(tokens[role]) == 0 {
			t.Fatalf("the page creates too few tokens for the role %s", role)
		}
		token := tokens[role][0]
		tokens[role] = tokens[role][1:]
		return token
	}
	for _, block := range blocks {
		where, script, _ := strings.Cut(block, "\n")
		script = joinLine.ReplaceAllStringFunc(script, func(line string) string { // it asks for a token
			if strings.Contains(line, "--mount") {
				return line + " <<<CLIENT_TOKEN"
			}
			return line + " <<<ADMIN_TOKEN"
		})
		typed := false
		for _, h := range hosts {
			if where != "# On every host" && !strings.Contains(where, h.Name) {
				continue
			}
			typed = true
			out := h.run(t, placeholder.ReplaceAllStringFunc(script, paste))
			t.Logf("%s:\n%s", h.Name, out)
			all += out + "\n"
			for word := range strings.FieldsSeq(out) {
				if token, err := auth.ParseJoinToken(word); err == nil {
					tokens[token.Role] = append(tokens[token.Role], token.Text())
				}
			}
		}
		if !typed {
			t.Fatalf("a block begins with %q and names no host", where)
		}
	}
	for role, left := range tokens {
		if len(left) > 0 {
			t.Errorf("the page leaves %d tokens for the role %s unused", len(left), role)
		}
	}
	return all
}
