package hosts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"time"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	masterUnit, chunkserverUnit = "distrifs-master", "distrifs-chunkd"
	// returnLimit counts from when systemd has seen a server start, which includes loading its data.
	returnLimit = 2 * time.Minute
)

// upgrade contacts the cluster only for servers: a client's host has no right to its status.
func (t *task) upgrade(ctx context.Context, connected func(func() error) error) error {
	units := filter([]string{masterUnit, chunkserverUnit}, func(unit string) bool {
		return exec.CommandContext(ctx, "systemctl", "is-active", unit).Run() == nil || exec.CommandContext(ctx, "systemctl", "is-enabled", unit).Run() == nil
	})
	table, err := mounts.Read()
	if err != nil {
		return err
	}
	paths := mountPoints(table)
	if len(units)+len(paths) == 0 {
		return fmt.Errorf("this host has no mount, and neither %s nor %s runs as a service", masterUnit, chunkserverUnit)
	}
	var advice string
	if len(units) > 0 {
		if err := connected(func() (err error) { advice, err = t.restartServers(ctx, units); return err }); err != nil {
			return err
		}
	}
	for _, path := range paths { // one that cannot restart keeps serving, and must not hold up the others
		err = errors.Join(err, t.run(ctx, "distrifs-mount", "--restart", path))
	}
	if err == nil && !t.dryRun {
		fmt.Println("This host is upgraded.", cmp.Or(advice, "The next host may follow."))
	}
	return err
}

// mountPoints returns one path for each DistriFS filesystem whose root can be reached.
func mountPoints(table mounts.Table) (paths []string) {
	seen := map[string]bool{}
	for _, m := range table {
		if top, _ := table.At(m.Path); m.Type == "fuse.distrifs" && m.Root == "/" && top.ID == m.ID && !seen[m.Device] {
			paths, seen[m.Device] = append(paths, m.Path), true
		}
	}
	return paths
}

func (t *task) run(ctx context.Context, words ...string) error {
	return t.step("run "+printable.Words(words...), func() error {
		cmd := exec.CommandContext(ctx, words[0], words[1:]...)
		cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
		if err := cmd.Run(); err != nil {
			return fmt.Errorf("%s: %w", printable.Words(words...), err)
		}
		return nil
	})
}

// restartServers returns when the cluster could do without another host. Where it cannot do without
// this one, there is no better order, and calls wait for the restart.
func (t *task) restartServers(ctx context.Context, units []string) (advice string, err error) {
	v, h, err := t.admit(ctx, (*view).checkAbsence)
	if err != nil {
		return "", err
	}
	if outage := v.outage(h); outage != "" {
		fmt.Println("note: during the restart,", outage)
	}
	if err := t.takeOut(ctx, v, h, func(uint64) error { return nil }); err != nil {
		return "", err
	}
	for _, unit := range units {
		if unit == masterUnit && len(h.masters) == 0 || unit == chunkserverUnit && len(h.chunkservers()) == 0 {
			continue // left enabled after its server was removed
		}
		if err := t.restart(ctx, unit); err != nil {
			return "", err
		}
	}
	// A leader of 0.5.0 does not end it at the restart.
	if err := t.endMaintenance(ctx, h.chunkservers()); err != nil {
		return "", err
	}
	err = t.step("wait until every chunk has its replicas", func() error {
		v, _, err := t.await(ctx, func(v *view, _ *host) error { return v.checkRedundancy() })
		if err == nil && v.runsOneVersion() {
			advice = "All servers run the same version."
			if v.FeatureLevel < uint32(proto.SupportedLevels().Max) {
				advice += " After the clients, finish with 'distrifs feature-level'."
			}
		}
		return err
	})
	return advice, err
}

func (v *view) runsOneVersion() bool {
	return len((&host{masters: v.Masters, nodes: v.Nodes}).versions()) == 1
}

func (t *task) restart(ctx context.Context, unit string) error {
	if err := t.run(ctx, "systemctl", "restart", unit); err != nil || t.dryRun {
		return err
	}
	restarted := time.Now()
	_, _, err := t.await(ctx, func(v *view, h *host) error {
		err := v.checkRestarted(h, unit, v.asked.Sub(restarted))
		if err == errNotBack && time.Since(restarted) > returnLimit {
			return fmt.Errorf("%s has not rejoined the cluster within %v; see 'journalctl -u %s'", unit, returnLimit, printable.Word(unit))
		}
		return err
	})
	return err
}

// checkRestarted requires that the servers of a unit have started within a time, and caught up.
func (v *view) checkRestarted(h *host, unit string, within time.Duration) (err error) {
	if unit == masterUnit {
		for _, m := range h.masters {
			err = cmp.Or(err, checkReturn(m.Reachable, m.LastHeardMs, within))
		}
	} else {
		for _, n := range filter(h.chunkservers(), func(n *pb.NodeStatus) bool { return !slices.Contains(h.replaced(), n) }) {
			err = cmp.Or(err, checkReturn(n.Alive, n.LastHeardMs, within))
		}
	}
	if err == nil && h.catchingUp() {
		return pending(output.Printable(h.name) + " is catching up")
	}
	return err
}
