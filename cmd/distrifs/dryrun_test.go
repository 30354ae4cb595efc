package main

import (
	"io"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/internal/cli"
)

func TestDryRunInTheEnvironmentIsNeverIgnored(t *testing.T) {
	for _, c := range []struct{ value, line, want string }{
		{"true", "snapshot restore :/v s", "dry"},
		{"yes", "trash restore :/v", "dry"},
		{"true", "trash restore :/v --dry-run=false", "real"},
		{"off", "trash purge :/v", "real"},
		{"true", "trash list :/v", "real"},
		{"true", "masters", "real"},
		{"true", "masters remove a", "refused"},
		{"true", "hosts", "real"},
		{"true", "hosts service", "dry"},
		{"true", "hosts upgrade", "dry"},
		{"true", "hosts retire a", "dry"},
		{"true", "mirror status", "real"},
		{"true", "mirror :/a :/b", "refused"},
		{"true", "health", "real"},
		{"maybe", "trash restore :/v", "refused"},
		{"1", "trash purge :/v", "refused"},
		{"true", "snapshot delete :/v list", "refused"},
		{"true", "volume remove :/v", "refused"},
		{"true", "rm -r :/v", "refused"},
		{"true", "fsck --accept", "refused"},
	} {
		root, got := rootCommand(), ""
		for _, command := range cli.Tree(root) {
			command.RunE = func(command *cobra.Command, _ []string) error {
				dry, _ := command.Flags().GetBool("dry-run")
				got = map[bool]string{true: "dry", false: "real"}[dry]
				return nil
			}
		}
		env := map[string]string{"DISTRIFS_DRY_RUN": c.value}
		err := cli.Execute(t.Context(), root, strings.Fields(c.line), io.Discard, func(name string) (string, bool) { return env[name], env[name] != "" })
		if err != nil && strings.Contains(err.Error(), "DISTRIFS_DRY_RUN") {
			got += "refused"
		}
		if got != c.want {
			t.Errorf("%s with %q: got %q (%v), want %s", c.line, c.value, got, err, c.want)
		}
	}
}
