package remote

import (
	"time"

	"github.com/spf13/cobra"
)

// mountTimeout bounds the look at the working directory. A mount hangs while its cluster is down,
// which is when reports are wanted most.
const mountTimeout = 3 * time.Second

// DefaultToMount makes a command report on the cluster of the mount that holds the working
// directory, if it is given neither operands nor a master. Commands that change something must not
// use it: their target would depend on where they are typed.
func DefaultToMount(c *cobra.Command, master *string) {
	run := c.RunE
	c.RunE = func(c *cobra.Command, args []string) error {
		if len(args) > 0 || c.Flags().Changed("master") {
			return run(c, args)
		}
		found := make(chan Location, 1)
		go func() {
			l, _ := InMount(Location{Text: "."}, Inspect)
			found <- l
		}()
		select {
		case l := <-found:
			if l.IsRemote() {
				*master = l.Master
				c.SetContext(withMountCredentials(c.Context(), l))
			}
		case <-time.After(mountTimeout):
			c.PrintErrf("warning: the working directory does not respond, so its cluster is unknown; asking %s\n", *master)
		}
		return run(c, args)
	}
}
