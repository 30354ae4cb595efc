//go:build machines

package machines

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/test/internal/expect"
)

var (
	shellBlock = regexp.MustCompile("(?ms)^```sh\n(# On .*?)\n(.*?)^```$")
	joinLine   = regexp.MustCompile(`distrifs setup --join .*`)
	// The guide of 0.5.0 passes the token as an argument.
	placeholder = regexp.MustCompile(`\b[A-Z]+_TOKEN\b`)
)

// followGuide types each shell block on the hosts that its first line names, and pastes the tokens
// that earlier blocks have printed.
func followGuide(t *testing.T, path string, hosts []*host) {
	page, err := os.ReadFile(path)
	expect.NoError(t, err)
	tokens := map[auth.Role][]string{}
	paste := func(line string) string {
		role := auth.RoleAdmin
		if strings.Contains(line, "--mount") {
			role = auth.RoleClient
		}
		if len(tokens[role]) == 0 {
			t.Fatalf("no command has printed a further token for the role %s", role)
		}
		token := tokens[role][0]
		tokens[role] = tokens[role][1:]
		if placeholder.MatchString(line) {
			return placeholder.ReplaceAllLiteralString(line, token)
		}
		return line + " <<<" + token
	}
	for _, block := range shellBlock.FindAllStringSubmatch(string(page), -1) {
		where, script := block[1], block[2]
		typed := false
		for _, h := range hosts {
			if where != "# On every host" && !strings.Contains(where, h.name) {
				continue
			}
			typed = true
			if strings.Contains(script, "distrifs health") {
				// The guest is so much slower than its peers that a large write can leave it behind.
				h.await(t, "distrifs health")
			}
			out := h.run(t, joinLine.ReplaceAllStringFunc(script, paste))
			t.Logf("%s:\n%s", h.name, out)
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
}
