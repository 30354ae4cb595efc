package confirm

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/pflag"
	"golang.org/x/term"
)

// ErrDeclined is the error of a command whose question was not answered with yes.
var ErrDeclined = errors.New("not confirmed; nothing was changed")

// Flag adds --yes to a command.
func Flag(flags *pflag.FlagSet) *bool {
	return flags.BoolP("yes", "y", false, "do not ask for confirmation")
}

// Destruction prints a warning that says what is about to be lost, and in the cluster of which
// masters. At a terminal it then asks, unless yes is set, and fails with ErrDeclined if the command
// must not go on.
func Destruction(ctx context.Context, yes bool, masters, warning string) error {
	return stdio().destruction(ctx, yes, inCluster(warning, masters))
}

// Required is Destruction for a command that must not go on unasked, also without a terminal.
func Required(ctx context.Context, yes bool, masters, warning string) error {
	if !yes && !stdio().interactive {
		return fmt.Errorf("%s; without a terminal, pass --yes to agree", inCluster(warning, masters))
	}
	return Destruction(ctx, yes, masters, warning)
}

// Ask reports whether the user agrees to an action in a cluster. Without a terminal it returns false.
func Ask(ctx context.Context, masters, action string) bool {
	return stdio().ask(ctx, inCluster(action, masters)+"?")
}

func inCluster(text, masters string) string {
	return fmt.Sprintf("%s (in the cluster at %s)", text, masters)
}

type console struct {
	in          io.Reader
	out         io.Writer
	interactive bool
}

func stdio() console {
	return console{os.Stdin, os.Stderr, term.IsTerminal(int(os.Stdin.Fd())) && term.IsTerminal(int(os.Stderr.Fd()))}
}

func (c console) destruction(ctx context.Context, yes bool, warning string) error {
	fmt.Fprintf(c.out, "warning: %s\n", warning)
	if yes || !c.interactive || c.ask(ctx, "Continue?") {
		return nil
	}
	return ErrDeclined
}

func (c console) ask(ctx context.Context, question string) bool {
	if !c.interactive {
		return false
	}
	fmt.Fprintf(c.out, "%s [y/N] ", question)
	answer := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(c.in).ReadString('\n')
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case text := <-answer:
		return text == "y" || text == "yes"
	case <-ctx.Done():
		return false
	}
}
