package cli

import (
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/distrifs/distrifs/cmd/internal/version"
	"github.com/distrifs/distrifs/internal/logqueue"
)

const environmentHelp = `
A flag that shows a variable is a setting. It can also come from the environment, or from a
--config file with one NAME=VALUE per line. The command line overrides the environment, which
overrides the file. With DISTRIFS_DRY_RUN=true in the environment, a command that could change
something makes a dry run or fails.
`

func init() {
	cobra.EnableCommandSorting = false
	logqueue.CaptureLibraries()
}

// Main runs root with the arguments and environment of the process, and exits. The command's
// context ends at SIGINT or SIGTERM.
func Main(root *cobra.Command) {
	defer logqueue.Flush() // in a panic
	ctx, stop := SignalContext(context.Background())
	err := Execute(ctx, root, os.Args[1:], os.Stdout, os.LookupEnv)
	stop()
	if status, ok := errors.AsType[ExitStatus](err); ok {
		logqueue.Exit(int(status))
	}
	if err != nil {
		PrintError(err)
		if _, ok := errors.AsType[failedCheck](err); ok {
			logqueue.Exit(2)
		}
		logqueue.Exit(1)
	}
	logqueue.Exit(0)
}

// Execute runs the command that args select, and returns its error without printing it. A root
// can be executed only once.
func Execute(ctx context.Context, root *cobra.Command, args []string, stdout io.Writer, lookupEnv func(string) (string, bool)) error {
	configs := root.PersistentFlags().StringArray(configFlag, nil, "read settings from this `file`; may be repeated")
	MarkSettings(root.PersistentFlags(), configFlag)
	if len(args) == 2 && args[0] == "--generate" {
		return generate(root, args[1], stdout)
	}
	configure(root)
	for _, c := range Tree(root) {
		AcceptSpellings(c.Flags())
		AcceptSpellings(c.PersistentFlags())
	}
	root.TraverseChildren = root.HasSubCommands() && isCompletion(args) // offers actions after flags
	root.SetOut(stdout)
	root.PersistentPreRunE = func(c *cobra.Command, _ []string) error {
		if err := honorDryRun(c, lookupEnv); err != nil {
			return err
		}
		if err := setFromEnvironment(c, lookupEnv); err != nil {
			return err
		}
		return LoadConfig(c, *configs...)
	}
	cmd := root
	args, err := parseGlobalFlags(root, args)
	if err == nil {
		cmd, args, err = parseAction(root, args)
	}
	if err == nil {
		root.SetArgs(append([]string{}, args...)) // cobra takes nil to mean os.Args
		cmd, err = root.ExecuteContextC(ctx)
	}
	if usage, ok := errors.AsType[*usageError](err); ok && usage.command == "" {
		err = &usageError{text: err.Error(), command: cmd.CommandPath()}
	}
	if err != nil && cmd.Annotations[checkAnnotation] != "" {
		return failedCheck{err}
	}
	return err
}

const checkAnnotation = "check"

// MarkAsCheck makes a command's errors exit with 2, because its status 1 means a mere warning.
func MarkAsCheck(c *cobra.Command) { annotate(c, checkAnnotation, "yes") }

func annotate(c *cobra.Command, key, value string) {
	if c.Annotations == nil {
		c.Annotations = map[string]string{}
	}
	c.Annotations[key] = value
}

type failedCheck struct{ error }

func (e failedCheck) Unwrap() error { return e.error }

func configure(root *cobra.Command) {
	root.SilenceErrors, root.SilenceUsage, root.CompletionOptions.DisableDefaultCmd = true, true, true
	root.SetFlagErrorFunc(flagError)
	root.SetVersionTemplate("{{.Root.Name}} {{.Version}}\n")
	root.SetUsageTemplate(strings.ReplaceAll(root.UsageTemplate(), ".FlagUsages ", ".FlagUsagesWrapped 100 ") + environmentHelp)
	for _, c := range Tree(root) {
		c.Version, c.Flags().SortFlags = version.Current().String(), false
		c.Example = indent(c.Example)
		if c.Args == nil {
			c.Args = Args(0, 0)
		}
		if c.Runnable() {
			c.ValidArgsFunction = completeKeywords
		}
	}
	// Declared here so that subcommands inherit them, and so that cobra does not claim -v.
	root.PersistentFlags().Bool("help", false, "print this help and exit")
	root.PersistentFlags().Bool("version", false, "print the version and exit")
}

func indent(text string) string {
	if text == "" {
		return ""
	}
	return "  " + strings.ReplaceAll(text, "\n", "\n  ")
}

// Tree returns c and all commands below it.
func Tree(c *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{c}
	for _, sub := range c.Commands() {
		all = append(all, Tree(sub)...)
	}
	return all
}

// onlyPrints reports whether --help or --version is set.
func onlyPrints(flags *pflag.FlagSet) bool {
	return flags.Lookup("help").Value.String() == "true" || flags.Lookup("version").Value.String() == "true"
}

func flagError(_ *cobra.Command, err error) error {
	if errors.Is(err, pflag.ErrHelp) { // -h
		return err
	}
	return Usagef("%v", err)
}

// parseGlobalFlags consumes the flags before a subcommand and returns the arguments from its name
// on. Left to itself, cobra would guess which unknown flags take a value, and could then mistake
// an operand for the subcommand. It also accepts "help" with an unknown name.
func parseGlobalFlags(root *cobra.Command, args []string) ([]string, error) {
	if !root.HasSubCommands() || isCompletion(args) {
		return args, nil
	}
	flags := root.Flags()
	flags.SetInterspersed(false)
	if err := root.ParseFlags(args); errors.Is(err, pflag.ErrHelp) {
		return []string{"--help"}, nil
	} else if err != nil {
		return nil, flagError(root, err)
	}
	var names []string
	for _, c := range root.Commands() {
		names = append(names, c.Name())
	}
	switch args = flags.Args(); {
	case onlyPrints(flags):
		return nil, nil
	case len(args) == 0:
		return nil, Usagef("missing command: expected one of %s", strings.Join(names, ", "))
	case args[0] == "help":
		args, err := parseGlobalFlags(root, append(args[1:], "--help"))
		return args, errors.Join(err, flags.Set("help", "true")) // in case args contain "--"
	case args[0] == "version":
		return nil, flags.Set("version", "true")
	case slices.Contains(names, args[0]):
		return args, nil
	}
	for root.SuggestionsMinimumDistance = 1; root.SuggestionsMinimumDistance <= 2; root.SuggestionsMinimumDistance++ {
		if similar := root.SuggestionsFor(args[0]); len(similar) > 0 && args[0] != "" {
			return nil, Usagef("unknown command %q (did you mean %s?)", args[0], strings.Join(similar, " or "))
		}
	}
	return nil, Usagef("unknown command %q: expected one of %s", args[0], strings.Join(names, ", "))
}

// Args accepts from least to most operands; a negative most means no limit. Its errors quote the
// operands of the command's Use line.
func Args(least, most int) cobra.PositionalArgs {
	return func(c *cobra.Command, args []string) error {
		_, operands, _ := strings.Cut(c.Use, " ")
		switch {
		case len(args) < least && len(args) == 0:
			return Usagef("missing arguments: expected %s", operands)
		case len(args) < least:
			return Usagef("missing argument after %q: expected %s", args[len(args)-1], operands)
		case most >= 0 && len(args) > most:
			return Usagef("unexpected argument %q", args[most])
		}
		return nil
	}
}

// OrDefault returns the operands, or the default operand if there are none.
func OrDefault(args []string, operand string) []string {
	if len(args) == 0 {
		return []string{operand}
	}
	return args
}

// Run adapts a function to cobra.Command.RunE.
func Run(run func(ctx context.Context, args []string) error) RunFunc {
	return func(c *cobra.Command, args []string) error { return run(c.Context(), args) }
}

// AcceptCapitalR makes -R a hidden synonym of the flag --recursive, as in coreutils.
func AcceptCapitalR(flags *pflag.FlagSet) {
	synonym := *flags.Lookup("recursive")
	synonym.Name, synonym.Shorthand, synonym.Hidden = "recurse", "R", true
	flags.AddFlag(&synonym)
}
