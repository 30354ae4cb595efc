package cli

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
)

const (
	dryRunFlag         = "dry-run"
	readOnlyAnnotation = "read-only"
)

// MarkReadOnly says that a command changes nothing, so that it runs despite DISTRIFS_DRY_RUN. If
// actions are given, that holds only when its first operand is one of them.
func MarkReadOnly(c *cobra.Command, actions ...string) {
	annotate(c, readOnlyAnnotation, strings.Join(actions, " "))
}

// IsReadOnly reports whether MarkReadOnly covers a call. One without an action at most lists.
func IsReadOnly(c *cobra.Command, operands []string) bool {
	actions, marked := c.Annotations[readOnlyAnnotation]
	return c.Name() == cobra.ShellCompRequestCmd ||
		marked && (actions == "" || len(operands) == 0 || slices.Contains(strings.Fields(actions), operands[0]))
}

// honorDryRun turns DISTRIFS_DRY_RUN into --dry-run, and fails if the command would refuse that
// flag. Other variables are skipped where they do not apply, but this one asks for safety (L14).
func honorDryRun(c *cobra.Command, operands []string, lookup func(string) (string, bool)) error {
	name := variableName(dryRunFlag)
	text, _ := lookup(name)
	if text == "" || c.Flags().Changed(dryRunFlag) || IsReadOnly(c, operands) {
		return nil
	}
	text, err := canonicalBool(text)
	if err != nil {
		return fmt.Errorf("environment variable %s: %w", name, err)
	}
	if wanted, _ := strconv.ParseBool(text); !wanted {
		return nil
	}
	if c.Flags().Set(dryRunFlag, text) != nil || c.ValidateArgs(operands) != nil {
		return fmt.Errorf("%s is set, but this command has no dry run; unset the variable to run it", name)
	}
	return nil
}
