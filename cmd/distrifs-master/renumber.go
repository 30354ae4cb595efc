package main

import (
	"fmt"
	"strings"

	"github.com/distrifs/distrifs/cmd/internal/cli"
)

// renumbering is the value of --renumber, with a port in every address.
type renumbering []string

func (r *renumbering) String() string { return strings.Join(*r, ",") }
func (r *renumbering) Type() string   { return "OLD=NEW,..." }
func (r *renumbering) Set(text string) error {
	for _, pair := range strings.Fields(strings.ReplaceAll(text, ",", " ")) {
		old, moved, ok := strings.Cut(pair, "=")
		if !ok {
			return fmt.Errorf("expected OLD=NEW, not %q", pair)
		}
		old, err := cli.ParseAddress(old, cli.MasterPort)
		if err == nil {
			moved, err = cli.ParseAddress(moved, cli.MasterPort)
		}
		if err != nil {
			return err
		}
		*r = append(*r, old+"="+moved)
	}
	return nil
}
