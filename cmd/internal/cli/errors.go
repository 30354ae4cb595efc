package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/logqueue"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto"
)

// ErrReported makes Main exit with status 1 silently: the command has printed its errors itself.
var ErrReported = errors.New("errors were reported")

// PrintError writes err to standard error as one line, after the name of the program.
func PrintError(err error) {
	if err == ErrReported {
		return
	}
	// Before a reason, the kind "invalid argument" says nothing.
	text := strings.ReplaceAll(": "+OneLine(escapeNames(err.Error(), err)), ": "+proto.Invalid.String()+": ", ": ")
	fmt.Fprintf(logqueue.Stderr, "%s%s\n", filepath.Base(os.Args[0]), auth.RedactTokens(text))
}

// escapeNames escapes the names that err and its causes have put into text, so that OneLine does not
// take a newline in a name for the end of an error.
func escapeNames(text string, err error) string {
	escaped := err
	switch e := err.(type) {
	case nil:
		return text
	case *proto.Error:
		named := *e
		named.Subject, escaped = printable.Escape(e.Subject), &named
	case *fs.PathError:
		escaped = &fs.PathError{Op: e.Op, Path: printable.Escape(e.Path), Err: e.Err}
	case *os.LinkError:
		escaped = &os.LinkError{Op: e.Op, Old: printable.Escape(e.Old), New: printable.Escape(e.New), Err: e.Err}
	case interface{ Unwrap() []error }:
		for _, cause := range e.Unwrap() {
			text = escapeNames(text, cause)
		}
	}
	if before, after := err.Error(), escaped.Error(); before != after {
		text = strings.ReplaceAll(text, before, after)
	}
	return escapeNames(text, errors.Unwrap(err))
}

// OneLine joins the non-empty lines of text with "; ", or with a space after a colon. It escapes
// control characters and invalid UTF-8, because errors contain names that other users chose.
func OneLine(text string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		switch {
		case line == "" || b.Len() == 0:
		case strings.HasSuffix(b.String(), ":"):
			b.WriteString(" ")
		default:
			b.WriteString("; ")
		}
		b.WriteString(printable.Escape(line))
	}
	return b.String()
}

// usageError reports an invalid command line.
type usageError struct {
	text    string
	command string // the command whose help to point to; set by Execute
}

func (e *usageError) Error() string {
	if e.command == "" {
		return e.text
	}
	return fmt.Sprintf("%s; see '%s --help'", e.text, e.command)
}

// Usagef returns an error for an invalid command line. Execute appends a pointer to the help.
func Usagef(format string, args ...any) error {
	return &usageError{text: fmt.Sprintf(format, args...)}
}

// IsUsage reports whether err came from an invalid command line.
func IsUsage(err error) bool {
	_, ok := errors.AsType[*usageError](err)
	return ok
}
