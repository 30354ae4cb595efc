package cli

import (
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

var keywords = regexp.MustCompile(`^[a-z][a-z-]*(\|[a-z][a-z-]*)*$`)

// completeKeywords offers the words that the command's Use line has for the next operand, as in
// "trash set|list PATH" or "token create | revoke ID". Where it has none, the shell offers files.
func completeKeywords(c *cobra.Command, args []string, typed string) ([]cobra.Completion, cobra.ShellCompDirective) {
	_, operands, _ := strings.Cut(c.Use, " ")
	var words []cobra.Completion
	for form := range strings.SplitSeq(operands, " | ") {
		fields := strings.Fields(form)
		if len(args) >= len(fields) {
			continue
		}
		if field := strings.Trim(fields[len(args)], "[]"); keywords.MatchString(field) {
			words = append(words, strings.Split(field, "|")...)
		}
	}
	if words = slices.DeleteFunc(words, func(word string) bool { return !strings.HasPrefix(word, typed) }); len(words) == 0 {
		return nil, cobra.ShellCompDirectiveDefault
	}
	return words, cobra.ShellCompDirectiveNoFileComp
}
