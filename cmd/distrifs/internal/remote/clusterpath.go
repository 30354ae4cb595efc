package remote

import (
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/internal/mounts"
)

// FromOutput turns a path in the cluster, as commands print it, into a remote path. It leaves alone
// what exists locally or is inside a mount. A mistyped local path looks the same, so a command that
// can destroy something must not use this.
func FromOutput(c *cobra.Command, text string) string {
	name := text
	if unquoted, err := strconv.Unquote(text); err == nil { // see output.Printable
		name = unquoted
	}
	if _, err := os.Lstat(name); err == nil || !path.IsAbs(name) {
		return text
	}
	if _, ok := InMount(Location{Text: name}, Inspect); ok {
		return name
	}
	master, all := c.Flag("master"), mountedDirectories()
	isOther := func(l Location) bool { return !l.SharesMaster(all[0]) }
	if master.Changed || len(all) == 0 || slices.ContainsFunc(all, isOther) ||
		!isOther(Location{Master: master.Value.String()}) || control.ClusterAt(c.Context(), master.Value.String()) != "" {
		return ":" + name
	}
	return all[0].Master + ":" + name // ":/" leads nowhere, and only one cluster is mounted
}

// AcceptPrinted applies FromOutput to the operands of a command that only reports.
func AcceptPrinted(c *cobra.Command) {
	run := c.RunE
	c.RunE = func(c *cobra.Command, args []string) error {
		for i := range args {
			args[i] = FromOutput(c, args[i])
		}
		return run(c, args)
	}
}

// MountsOf returns a directory in each mount of a remote path's cluster, the working directory
// first. For a local path it returns none.
func MountsOf(l Location) (dirs []string) {
	if l.anchor != nil {
		return nil
	}
	for _, dir := range mountedDirectories() {
		if dir.SharesMaster(l) {
			dirs = append(dirs, dir.Text)
		}
	}
	return dirs
}

// SharesMaster reports whether two locations have the address of a master in common.
func (l Location) SharesMaster(other Location) bool {
	masters := strings.Split(other.Master, ",")
	return slices.ContainsFunc(strings.Split(l.Master, ","), func(m string) bool { return slices.Contains(masters, m) })
}

// mountedDirectories returns the working directory if it is in a mount, and then the mountpoints. It
// does not touch those, because the mount of another cluster may hang.
func mountedDirectories() (dirs []Location) {
	if l, ok := InMount(Location{Text: "."}, Inspect); ok {
		dirs = append(dirs, l)
	}
	table, _ := mounts.Read() // without it, no path is in a mount
	for _, m := range table {
		if masters := mastersOf(m); masters != "" {
			dirs = append(dirs, Location{Text: m.Path, Master: masters})
		}
	}
	return dirs
}

// mastersOf returns the masters that the mount table shows, or "" for another filesystem.
func mastersOf(m mounts.Mount) string {
	if m.Type != "fuse.distrifs" {
		return ""
	}
	return Parse(m.Source+":/", "").Master
}
