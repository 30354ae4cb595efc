package cli

import "fmt"

// ExitStatus is the error of a command that has printed its result and only chooses its exit status.
type ExitStatus int

func (s ExitStatus) Error() string { return fmt.Sprintf("exit status %d", int(s)) }
