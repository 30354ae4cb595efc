package cli

import (
	"fmt"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

const settingAnnotation = "setting"

// MarkSettings lets the environment and settings files give the named flags, and shows their
// variables in the help. A flag that destroys data or overrides a refusal must not be a setting,
// because a forgotten variable would then apply it to every command.
func MarkSettings(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		flags.Lookup(name).Usage += " [$" + variableName(name) + "]"
		_ = flags.SetAnnotation(name, settingAnnotation, []string{"yes"}) // the flag exists
	}
}

func isSetting(f *pflag.Flag) bool { return f.Annotations[settingAnnotation] != nil }

const fromEnvironmentAnnotation = "from-environment"

// OnCommandLine reports whether the user has typed a flag, and not given it as a setting.
func OnCommandLine(f *pflag.Flag) bool {
	return f.Changed && f.Annotations[fromEnvironmentAnnotation] == nil && f.Annotations[fromFileAnnotation] == nil
}

// flagNames returns the flags of a program, and for each whether any command has it as a setting.
func flagNames(root *cobra.Command) map[string]bool {
	names := map[string]bool{}
	add := func(f *pflag.Flag) { names[f.Name] = names[f.Name] || isSetting(f) }
	for _, c := range Tree(root) {
		c.Flags().VisitAll(add)
		c.PersistentFlags().VisitAll(add)
	}
	return names
}

func notASetting(flag string) string {
	return fmt.Sprintf("--%s is not a setting, so pass it on the command line", flag)
}

// setFromEnvironment sets each setting that the command line omitted from its variable, unless that
// is empty. The variable of another flag gets a warning: an error would keep 'down' or umount from
// stopping anything.
func setFromEnvironment(c *cobra.Command, lookup func(string) (string, bool)) (failed error) {
	settings := flagNames(c.Root())
	c.Flags().VisitAll(func(f *pflag.Flag) {
		name := variableName(f.Name)
		switch text, _ := lookup(name); {
		case text == "" || failed != nil || f.Changed:
		case isSetting(f):
			f.Annotations[fromEnvironmentAnnotation] = []string{"yes"}
			if err := c.Flags().Set(f.Name, text); err != nil {
				failed = fmt.Errorf("environment variable %s: %w", name, err)
			}
		case settings[f.Name]: // meant for another command
		case f.Name == "help", f.Name == "version", f.Name == dryRunFlag, f.Hidden, isFalse(text):
		default:
			PrintError(fmt.Errorf("warning: ignoring %s: %s", name, notASetting(f.Name)))
		}
	})
	return failed
}

func isFalse(text string) bool {
	text, _ = canonicalBool(text)
	value, err := strconv.ParseBool(text)
	return err == nil && !value
}
