package volumepath

import (
	"context"
	"fmt"
	"os"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
)

// With calls fn with a client of the cluster of a path, which is remote or inside a mount. use is
// remote.Modify for a command that changes something, and otherwise remote.Inspect.
func With(ctx context.Context, verb, path, master string, use remote.Use, fn func(*client.Client, remote.Location) error) error {
	return WithOrThroughMount(ctx, verb, path, master, use, fn, nil)
}

// Name returns a location's path in the cluster, for output.
func Name(at remote.Location) string { return output.Printable(remote.DisplayPath(at.Path)) }

// Announce explains the consequence if a command has made a directory a volume. It writes to
// standard error, so that JSON output stays valid.
func Announce(at remote.Location, made bool) {
	if made {
		fmt.Fprintf(os.Stderr, "note: %s is now a volume: rename and link across its boundary fail with EXDEV, so mv copies\n", Name(at))
	}
}

// SuggestDissolving says how to remove a volume's boundary if nothing needs it any more. The command
// has succeeded already, so a failure to find that out is no error.
func SuggestDissolving(ctx context.Context, c *client.Client, at remote.Location) {
	if ends, err := c.DissolveVolume(ctx, at.Path, true); err == nil && ends.WasVolume && ends.Quotas+ends.Schedules == 0 && !ends.Trash {
		fmt.Fprintf(os.Stderr, "note: %s is still a volume; 'distrifs volume dissolve' removes its boundary\n", Name(at))
	}
}
