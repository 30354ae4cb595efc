package remote

import (
	"time"

	"github.com/spf13/cobra"
)

// mountTimeout bounds the look at the working directory. A mount hangs while its cluster is down,
// which is when reports are wanted most.
const mountTimeout = 3 * time.Second

// ChooseCluster sets *master before a command runs. It is the cluster that --master names, or else
// that of the mount that holds the working directory, or else the flag's default. The flag counts as
// changed only in the first case.
func ChooseCluster(c *cobra.Command, master *string) {
	run := c.RunE
	c.RunE = func(c *cobra.Command, args []string) error {
		entry, inFUSE := workdirMount()
		if c.Flags().Changed("master") || !inFUSE {
			return run(c, args)
		}
		found := make(chan Location, 1)
		go func() {
			l, _ := InMount(Location{Text: "."}, Inspect)
			found <- l
		}()
		var l Location
		select {
		case l = <-found:
		case <-time.After(mountTimeout):
		}
		if l.IsRemote() {
			*master = l.Master
			c.SetContext(WithCredentials(c.Context(), l))
		} else if masters := mastersOf(entry); masters != "" { // the mount hangs or is dead
			*master = masters
		}
		return run(c, args)
	}
}
