package cli

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func generated(t *testing.T, args ...string) (string, error) {
	run := func(*cobra.Command, []string) {}
	root := &cobra.Command{Use: "tool", Long: "Do\nthings. More."}
	group := &cobra.Command{Use: "group", Short: "A group"}
	leaf := &cobra.Command{Use: "leaf PATH", Long: ".dot and 'quote' and back\\slash\n\nTable:\n  a  b", Run: run}
	leaf.Flags().StringP("long-name", "l", "x", "a `file`")
	group.AddCommand(leaf)
	root.AddCommand(group)
	var out strings.Builder
	err := Execute(t.Context(), root, args, &out, func(string) (string, bool) { return "", false })
	return out.String(), err
}

func TestManPageHasAllCommandsAndEscapesText(t *testing.T) {
	page, err := generated(t, "--generate", "man")
	for _, want := range []string{
		".TH TOOL 1 ", "tool \\- Do things\n", ".SS tool group leaf PATH",
		"\n\\&.dot and \\(aqquote\\(aq and back\\eslash\n", ".nf\nTable:\n  a  b\n.fi\n",
		"\\fB\\-l, \\-\\-long\\-name\\fR \\fIfile\\fR\na file (default x)\n",
	} {
		if err != nil || !strings.Contains(page, want) {
			t.Errorf("no %q (%v) in\n%s", want, err, page)
		}
	}
	if out, err := generated(t, "--generate", "pdf"); err == nil || out != "" {
		t.Errorf("an unknown kind: %v, %q", err, out)
	}
}

func TestCompletion(t *testing.T) {
	for want, args := range map[string][]string{"group": {"gr"}, "leaf": {"group", ""}, "--long-name": {"group", "leaf", "--lo"}} {
		out, err := generated(t, append([]string{cobra.ShellCompNoDescRequestCmd}, args...)...)
		if err != nil || !strings.HasPrefix(out, want+"\n") {
			t.Errorf("%q: got %q, %v; want %s", args, out, err, want)
		}
	}
}

func TestCompletionOfKeywords(t *testing.T) {
	for _, c := range [][3]string{
		{"maintenance NODE on|off", "", ""},
		{"maintenance NODE on|off", "1 of", "off"},
		{"maintenance NODE on|off", "1 on ", ""},
		{"maintenance NODE on|off", "1 o", "on off"},
		{"join [TOKEN | FILE | -]", "", ""},
	} {
		root, leaf := &cobra.Command{Use: "tool"}, &cobra.Command{Use: c[0], Run: func(*cobra.Command, []string) {}}
		root.AddCommand(leaf)
		var out strings.Builder
		args := append([]string{cobra.ShellCompNoDescRequestCmd, leaf.Name()}, strings.Split(c[1], " ")...)
		err := Execute(t.Context(), root, args, &out, func(string) (string, bool) { return "", false })
		words, directive, _ := strings.Cut(out.String(), ":")
		if got := strings.Join(strings.Fields(words), " "); err != nil || got != c[2] || (directive == "0\n") != (got == "") {
			t.Errorf("%q after %q: %q, %v", c[0], c[1], &out, err)
		}
	}
}
