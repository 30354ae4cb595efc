// Package cli holds what the DistriFS programs share: the conventions they add to cobra,
// environment variables, settings files, sizes, durations, addresses, logging, signal handling and
// error reporting.
//
// A program builds a cobra.Command and passes it to Main, which does not return. AddActions gives
// one of its commands subcommands, whose flags may also precede their names.
//
// # Invariants
//
// Only a flag that MarkSettings has named is read from the environment and from settings files. The
// command line overrides the environment, which overrides the files and the default. A command runs
// only if every value parsed. Help and version go to standard output. A command that fails prints
// one line on standard error, "program: subject: cause; remedy", and exits with 1.
//
// The package has no locks.
package cli
