package main

import (
	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/fusefs"
)

// loadConfig reads the files named by the mount option config, which is how fstab gives --config.
// Their mount options go before those of the command line, which therefore win.
func (s *settings) loadConfig(cmd *cobra.Command) error {
	var paths []string
	given := *s.options
	for _, list := range given {
		// plan reports invalid options.
		_ = new(fusefs.Options).Parse(list, func(name, value string) (bool, error) {
			if name == "config" && value != "" {
				paths = append(paths, value)
			}
			return true, nil
		})
	}
	*s.options, s.flags.Lookup("options").Changed = nil, false
	err := cli.LoadConfig(cmd, paths...)
	*s.options = append(*s.options, given...)
	return err
}
