package remote

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/internal/cli"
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
		if !l.IsRemote() { // the mount hangs, is dead, or is another filesystem
			l = Location{Master: mastersOf(entry)}
		}
		if l.Master == "" {
			return run(c, args)
		}
		if err := refuseAmbiguous(c, args, *master, l); err != nil {
			return err
		}
		*master = l.Master
		c.SetContext(WithCredentials(c.Context(), l))
		return run(c, args)
	}
}

// refuseAmbiguous keeps a change to :/path from depending on where it is typed. That would be so if
// another cluster than the working directory's runs at the default address.
func refuseAmbiguous(c *cobra.Command, args []string, fallback string, here Location) error {
	usesChoice := func(arg string) bool { return strings.HasPrefix(arg, ":") }
	if cli.IsReadOnly(c) || !slices.ContainsFunc(args, usesChoice) || here.SharesMaster(Location{Master: fallback}) {
		return nil
	}
	if other := control.ClusterAt(c.Context(), fallback); other == "" || here.IsInMount() && other == here.anchor.dir.Cluster() {
		return nil
	}
	return fmt.Errorf("the working directory is in the cluster at %s, but this host also runs one at %s; choose one with --master", here.Master, fallback)
}
