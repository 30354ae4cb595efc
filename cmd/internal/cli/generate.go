package cli

import (
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/distrifs/distrifs/cmd/internal/version"
)

// generate answers "PROGRAM --generate KIND" with the program's man page or a completion script.
// It is no ordinary flag, so that no environment variable or settings file can set it.
func generate(root *cobra.Command, kind string, out io.Writer) error {
	switch kind {
	case "man":
		_, err := io.WriteString(out, manPage(root))
		return err
	case "bash":
		return root.GenBashCompletionV2(out, true)
	case "zsh":
		return root.GenZshCompletion(out)
	case "fish":
		return root.GenFishCompletion(out, true)
	}
	return fmt.Errorf("cannot generate %q: expected man, bash, zsh or fish", kind)
}

// isCompletion reports whether a completion script is asking for candidates.
func isCompletion(args []string) bool {
	return len(args) > 0 && (args[0] == cobra.ShellCompRequestCmd || args[0] == cobra.ShellCompNoDescRequestCmd)
}

// manPage renders the help of a program and its subcommands as one page. cobra's generator reads
// help as Markdown, which destroys the indented tables, and would link a parser into every program.
func manPage(root *cobra.Command) string {
	var b strings.Builder
	section := "8"
	if root.HasSubCommands() {
		section = "1"
	}
	fmt.Fprintf(&b, ".TH %s %s \"\" \"DistriFS %s\" \"DistriFS Manual\"\n.nh\n.ad l\n", strings.ToUpper(root.Name()), section, version.Current().String())
	summary, _, _ := strings.Cut(strings.Join(strings.Fields(root.Long), " ")+" ", ". ")
	fmt.Fprintf(&b, ".SH NAME\n%s \\- %s\n", root.Name(), roff(summary))
	synopsis := root.UseLine()
	if root.HasSubCommands() {
		synopsis = root.Name() + " [flags] COMMAND [ARGUMENT...]"
	}
	fmt.Fprintf(&b, ".SH SYNOPSIS\n.B %s\n.SH DESCRIPTION\n", roff(synopsis))
	writeProse(&b, root.Long)
	b.WriteString(".SH OPTIONS\n")
	writeFlags(&b, root)
	if root.HasSubCommands() {
		b.WriteString(".SH COMMANDS\n")
		writeCommands(&b, root)
	}
	b.WriteString(".SH ENVIRONMENT\n")
	writeProse(&b, environmentHelp)
	b.WriteString(".SH EXAMPLES\n")
	writeProse(&b, indent(root.Example))
	b.WriteString(".SH SEE ALSO\n.BR distrifs (1),\n.BR distrifs-master (8),\n.BR distrifs-chunkd (8),\n" +
		".BR distrifs-mount (8)\n.PP\nThe manual is in /usr/share/doc/distrifs.\n")
	return b.String()
}

func writeCommands(b *strings.Builder, parent *cobra.Command) {
	for _, c := range parent.Commands() {
		if !c.IsAvailableCommand() {
			continue
		}
		fmt.Fprintf(b, ".SS %s\n", roff(c.UseLine()))
		if c.Long == "" {
			writeProse(b, c.Short)
		}
		writeProse(b, c.Long)
		writeFlags(b, c)
		writeProse(b, indent(c.Example))
		writeCommands(b, c)
	}
}

func writeFlags(b *strings.Builder, c *cobra.Command) {
	c.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if f.Hidden {
			return
		}
		name := "--" + f.Name
		if f.Shorthand != "" {
			name = "-" + f.Shorthand + ", " + name
		}
		value, usage := pflag.UnquoteUsage(f)
		switch f.DefValue {
		case "", "[]", "false", "0", "0s":
		default:
			usage += " (default " + f.DefValue + ")"
		}
		fmt.Fprintf(b, ".TP\n\\fB%s\\fR \\fI%s\\fR\n%s\n", roff(name), roff(value), roff(usage))
	})
}

var indented = regexp.MustCompile(`(?m)^[ \t]`)

// writeProse refills paragraphs, except those with an indented line.
func writeProse(b *strings.Builder, text string) {
	for paragraph := range strings.SplitSeq(text, "\n\n") {
		switch paragraph = strings.Trim(paragraph, "\n"); {
		case paragraph == "":
		case indented.MatchString(paragraph):
			fmt.Fprintf(b, ".PP\n.nf\n%s\n.fi\n", roff(paragraph))
		default:
			fmt.Fprintf(b, ".PP\n%s\n", roff(paragraph))
		}
	}
}

var roffEscapes = strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, `"`, `\(dq`, "`", `\(ga`, "~", `\(ti`, "\n.", "\n\\&.")

// roff escapes text, so that no line becomes a request and commands can be pasted from the page.
func roff(text string) string { return roffEscapes.Replace("\n" + text)[1:] }
