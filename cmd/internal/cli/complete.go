package cli

import (
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

var keywords = regexp.MustCompile(`^[a-z][a-z-]*(\|[a-z][a-z-]*)*$`)

// completeKeywords offers the words that the command's Use line has for the next operand, as in
// "maintenance NODE on|off". Where it has none, the shell offers files.
func completeKeywords(c *cobra.Command, args []string, typed string) ([]cobra.Completion, cobra.ShellCompDirective) {
	var words []cobra.Completion
	if operands := strings.Fields(c.Use)[1:]; len(args) < len(operands) && keywords.MatchString(operands[len(args)]) {
		words = strings.Split(operands[len(args)], "|")
	}
	if words = slices.DeleteFunc(words, func(word string) bool { return !strings.HasPrefix(word, typed) }); len(words) == 0 {
		return nil, cobra.ShellCompDirectiveDefault
	}
	return words, cobra.ShellCompDirectiveNoFileComp
}
