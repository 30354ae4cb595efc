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
	shellBlock  = regexp.MustCompile("(?ms)^```sh\n(# On .*?)\n(.*?)^```$")
	placeholder = regexp.MustCompile(`\b[A-Z]+_TOKEN\b`)
	setupLine   = regexp.MustCompile(`^ +distrifs setup --join \S+ (\S+) (--disk|--mount) `)
)

// printedToken returns the token in a line of output, and the guide's placeholder for it.
func printedToken(line string) (name, token string) {
	if match := setupLine.FindStringSubmatch(line); match != nil {
		return map[string]string{"--disk": "SERVER_TOKEN", "--mount": "CLIENT_TOKEN"}[match[2]], match[1]
	}
	if parsed, err := auth.ParseJoinToken(line); err == nil {
		return strings.ToUpper(string(parsed.Role)) + "_TOKEN", strings.TrimSpace(line)
	}
	return "", ""
}

// followGuide types each shell block on the hosts that its first line names, and pastes the tokens
// that earlier blocks have printed.
func followGuide(t *testing.T, path string, hosts []*host) {
	page, err := os.ReadFile(path)
	expect.NoError(t, err)
	tokens := map[string][]string{}
	paste := func(name string) (token string) {
		if len(tokens[name]) == 0 {
			t.Fatalf("no command has printed a further %s", name)
		}
		token, tokens[name] = tokens[name][0], tokens[name][1:]
		return token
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
			out := h.run(t, placeholder.ReplaceAllStringFunc(script, paste))
			t.Logf("%s:\n%s", h.name, out)
			for line := range strings.Lines(out) {
				if name, token := printedToken(line); name != "" {
					tokens[name] = append(tokens[name], token)
				}
			}
		}
		if !typed {
			t.Fatalf("a block begins with %q and names no host", where)
		}
	}
}
