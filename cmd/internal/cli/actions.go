package cli

import (
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

const ignoresAnnotation = "ignores"

// RunFunc is the type of cobra.Command.RunE.
type RunFunc = func(c *cobra.Command, operands []string) error

// Action describes a subcommand of a command, such as "create" of "snapshot".
type Action struct {
	// Use has the name and the operands. One in brackets is optional, and one with dots repeats.
	// If Use is empty, the action is what the command itself does when no action is named.
	Use                  string
	Short, Long, Example string

	Flags    string // the names of its flags, separated by spaces
	Ignores  string // other actions' flags that a release accepted here, as NAME or NAME=VALUE
	ReadOnly bool   // see MarkReadOnly
	Run      RunFunc
}

// AddActions adds subcommands to parent, and moves its flags to those that name them. The first
// example of each becomes an example of parent too.
func AddActions(parent *cobra.Command, actions ...Action) {
	flags := parent.Flags()
	parent.ResetFlags()
	for _, a := range actions {
		c := parent
		if a.Use != "" {
			c = &cobra.Command{Use: a.Use, Short: a.Short, Long: a.Long, Example: a.Example}
			parent.AddCommand(c)
			first, _, _ := strings.Cut(a.Example, "\n")
			parent.Example = strings.TrimSpace(parent.Example + "\n" + first)
		}
		most := strings.Count(c.Use, " ")
		least := most - strings.Count(c.Use, "[")
		if strings.Contains(c.Use, "...") {
			most = -1
		}
		c.Args, c.RunE = Args(least, most), a.Run
		for name := range strings.FieldsSeq(a.Flags) {
			c.Flags().AddFlag(flags.Lookup(name))
		}
		annotate(c, ignoresAnnotation, a.Ignores)
		if a.ReadOnly {
			MarkReadOnly(c)
		}
	}
	flags.VisitAll(func(f *pflag.Flag) { // completion must be able to skip flags before the action
		if parent.Flags().Lookup(f.Name) == nil {
			hidden := *f
			hidden.Hidden = true
			parent.Flags().AddFlag(&hidden)
		}
	})
}

// parseAction consumes the flags of a command that has actions. It returns the chosen command and
// the arguments that lead cobra to it. Left to itself, cobra would miss an action after "--", and
// would answer an unknown one with the help and status 0.
func parseAction(root *cobra.Command, args []string) (*cobra.Command, []string, error) {
	parent, rest := descend(root, args)
	if parent == root || !parent.HasSubCommands() {
		return parent, args, nil
	}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.SetOutput(io.Discard)
	var names []string
	for _, c := range parent.Commands() {
		flags.AddFlagSet(c.Flags())
		names = append(names, c.Name())
	}
	flags.AddFlagSet(parent.Flags())
	flags.AddFlagSet(root.PersistentFlags())
	err := flags.Parse(rest)
	c, operands := descend(parent, flags.Args())
	switch {
	case errors.Is(err, pflag.ErrHelp):
		err = flags.Set("help", "true")
	case err != nil:
		err = flagError(c, err)
	case onlyPrints(flags):
	case !c.Runnable() && len(operands) == 0:
		err = Usagef("missing action: expected %s", english.WordSeries(names, "or"))
	case c.Use == parent.Name() && len(operands) > 0: // the parent takes no operands
		err = Usagef("unknown action %q: expected %s", operands[0], english.WordSeries(names, "or"))
	default:
		err = refuseOtherFlags(parent, c, flags)
	}
	return c, slices.Concat(words(c), []string{"--"}, operands), err
}

// descend returns the subcommand that args begin with and the rest of them, or else c and args.
func descend(c *cobra.Command, args []string) (*cobra.Command, []string) {
	for _, sub := range c.Commands() {
		if len(args) > 0 && args[0] == sub.Name() {
			return sub, args[1:]
		}
	}
	return c, args
}

// words returns the path of a command without the program's name.
func words(c *cobra.Command) []string { return strings.Fields(c.CommandPath())[1:] }

// refuseOtherFlags fails if a given flag belongs only to other actions than c (L14).
func refuseOtherFlags(parent, c *cobra.Command, given *pflag.FlagSet) (err error) {
	ignored := strings.Fields(c.Annotations[ignoresAnnotation])
	quoted := func(c *cobra.Command) string { return "'" + strings.Join(words(c), " ") + "'" }
	given.Visit(func(f *pflag.Flag) {
		if c.Flag(f.Name) == f || slices.Contains(ignored, f.Name) || slices.Contains(ignored, f.Name+"="+f.Value.String()) {
			return
		}
		var owners []string
		for _, other := range parent.Commands() {
			if other.Flag(f.Name) == f {
				owners = append(owners, quoted(other))
			}
		}
		err = Usagef("--%s does not apply to %s", f.Name, quoted(c))
		if len(owners) > 0 {
			err = Usagef("--%s applies only to %s", f.Name, english.WordSeries(owners, "and"))
		}
	})
	return err
}
