package login

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	systemd "github.com/coreos/go-systemd/v22/dbus"
	"github.com/godbus/dbus/v5"

	"github.com/distrifs/distrifs/cmd/internal/cli"
)

const timeout = 30 * time.Second

// Leave moves this process to a new scope if it is root's and in a login. Its later children start
// there too. A failure is only a warning, because the mount works until the login is stopped.
func Leave(ctx context.Context, mountpoint string) {
	cgroups, _ := os.ReadFile("/proc/self/cgroup") // without them there is no systemd
	if os.Geteuid() != 0 || !inLogin(string(cgroups)) || !besideSystemd() {
		return
	}
	if err := startScope(ctx, mountpoint); err != nil && ctx.Err() == nil {
		cli.PrintError(fmt.Errorf("warning: systemd did not move the mount out of this login: %w; "+
			"a shutdown may end %s before the services that use it; put it in fstab and start its mount unit with systemctl instead", err, mountpoint))
	}
}

// inLogin reports whether the text of /proc/self/cgroup names a user's scope: a session, or a
// terminal that the user's service manager has started.
func inLogin(cgroups string) bool {
	for line := range strings.Lines(cgroups) { // cgroups(7): "ID:CONTROLLERS:PATH"
		fields := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3)
		if len(fields) == 3 && (fields[1] == "" || fields[1] == "name=systemd") &&
			strings.HasPrefix(fields[2], "/user.slice/") && strings.HasSuffix(fields[2], ".scope") {
			return true
		}
	}
	return false
}

// besideSystemd reports whether systemd runs, and sees this process's ID and mounts. It would never
// unmount those of another namespace.
func besideSystemd() bool {
	for _, kind := range []string{"pid", "mnt"} {
		own, err := os.Readlink("/proc/self/ns/" + kind)
		if init, _ := os.Readlink("/proc/1/ns/" + kind); err != nil || own != init {
			return false
		}
	}
	_, err := os.Stat("/run/systemd/system") // sd_booted(3)
	return err == nil
}

func startScope(ctx context.Context, mountpoint string) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := systemd.NewSystemdConnectionContext(ctx) // needs no D-Bus broker
	if err != nil {
		return err
	}
	defer conn.Close()
	name := "distrifs-mount-" + strings.ToLower(rand.Text()[:10]) + ".scope"
	properties := []systemd.Property{
		systemd.PropDescription("DistriFS mount on " + cli.OneLine(mountpoint)),
		systemd.PropPids(uint32(os.Getpid())),
		systemd.PropSlice("system.slice"),
		{Name: "DefaultDependencies", Value: dbus.MakeVariant(false)}, // no conflict with shutdown.target
		{Name: "CollectMode", Value: dbus.MakeVariant("inactive-or-failed")},
	}
	// The keeper replaces a worker that was killed for lack of memory, unless systemd stops both.
	survive := systemd.Property{Name: "OOMPolicy", Value: dbus.MakeVariant("continue")}
	done := make(chan string, 1)
	_, err = conn.StartTransientUnitContext(ctx, name, "fail", append(slices.Clone(properties), survive), done)
	if errors.As(err, new(dbus.Error)) { // an older systemd has no such policy for scopes, and never stops them
		_, err = conn.StartTransientUnitContext(ctx, name, "fail", properties, done)
	}
	if err != nil {
		return err
	}
	select {
	case result := <-done:
		if result != "done" {
			return fmt.Errorf("the start of %s has the result %q", name, result)
		}
		return nil
	case <-ctx.Done():
		return fmt.Errorf("start %s: %w", name, ctx.Err())
	}
}
