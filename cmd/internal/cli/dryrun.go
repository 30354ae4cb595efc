package cli

import (
	"fmt"
	"strconv"

	"github.com/spf13/cobra"
)

const (
	dryRunFlag         = "dry-run"
	readOnlyAnnotation = "read-only"
)

// MarkReadOnly says that a command changes nothing, so that it runs despite DISTRIFS_DRY_RUN.
func MarkReadOnly(c *cobra.Command) { annotate(c, readOnlyAnnotation, "yes") }

// IsReadOnly reports whether a command changes nothing.
func IsReadOnly(c *cobra.Command) bool {
	return c.Name() == cobra.ShellCompRequestCmd || c.Annotations[readOnlyAnnotation] != ""
}

// honorDryRun turns DISTRIFS_DRY_RUN into --dry-run, and fails if the command has no such
// flag. Other variables are skipped where they do not apply, but this one asks for safety (L14).
func honorDryRun(c *cobra.Command, lookup func(string) (string, bool)) error {
	name := variableName(dryRunFlag)
	text, _ := lookup(name)
	if text == "" || c.Flags().Changed(dryRunFlag) || IsReadOnly(c) {
		return nil
	}
	text, err := canonicalBool(text)
	if err != nil {
		return fmt.Errorf("environment variable %s: %w", name, err)
	}
	if wanted, _ := strconv.ParseBool(text); !wanted {
		return nil
	}
	if c.Flags().Set(dryRunFlag, text) != nil {
		return fmt.Errorf("%s is set, but this command has no dry run; unset the variable to run it", name)
	}
	return nil
}
