package cluster

import (
	"context"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/distrifs/distrifs/fusefs"
)

// clonePath is the only name that the background activity adds to a cluster, from time to time.
const clonePath = ":/.background"

func snapshotName(n int) string { return fmt.Sprint("background-", n) }

// snapshots keeps one or two, so that some files are shared and others have just ceased to be.
func (b *background) snapshots(ctx context.Context, n int) {
	b.count("snapshots", b.run(ctx, "snapshot", "create", ":/", snapshotName(n)))
	b.run(ctx, "snapshot", "delete", ":/", snapshotName(n-1))
}

func (b *background) clones(ctx context.Context, n int) {
	name := fmt.Sprint("cloned-", n)
	if b.run(ctx, "snapshot", "create", ":/", name) {
		if b.run(ctx, "snapshot", "clone", ":/", name, clonePath) {
			b.count("clones", b.run(ctx, "space") && b.run(ctx, "volume", "dissolve", clonePath) && b.run(ctx, "rm", "-r", clonePath))
		}
		b.run(ctx, "snapshot", "delete", ":/", name)
	}
}

func (b *background) backups(ctx context.Context, n int) {
	b.count("backups", b.run(ctx, "backup", filepath.Join(b.c.Dir, "background.backup")))
}

// quotas removes the quota for a moment, because clients begin and end their accounting with it.
func (b *background) quotas(ctx context.Context, _ int) {
	for _, limits := range [][2]string{{"2P", "2G"}, {"none", "none"}, {"1P", "1G"}} {
		b.count("quota changes", b.run(ctx, "quota", "set", ":/", "--bytes", limits[0], "--inodes", limits[1], "--total", limits[0]))
	}
}

func (b *background) mirrorTo(far *Cluster) activity {
	return func(ctx context.Context, _ int) {
		b.count("mirror rounds", b.run(ctx, "mirror", ":/", far.MasterList()+":/mirror", "--once", "--keep", "2", "--target-credentials", "none"))
		b.rest(ctx, 4)
	}
}

// transfers passes the leadership round. Clients need some time to find each leader.
func (b *background) transfers() activity {
	masters := strings.Split(b.masters, ",")
	return func(ctx context.Context, n int) {
		b.rest(ctx, 10)
		b.transferring.Lock()
		defer b.transferring.Unlock()
		b.count("leader transfers", b.run(ctx, "masters", "transfer", masters[n%len(masters)]))
	}
}

// conversions alternates between the cluster's policy and one that uses the spare chunkserver and
// survives as many failures.
func (b *background) conversions(ctx context.Context, _ int) {
	o := b.c.o
	other := []string{"--replicas", strconv.Itoa(o.Replicas + 1)}
	if o.Replicas > 1 {
		other = []string{"--erasure", fmt.Sprint("2+", o.Replicas-1), "--after", "0s", "--replicas", strconv.Itoa(o.Replicas)}
	}
	for _, policy := range [][]string{append(other, "--min-replicas", strconv.Itoa(o.MinReplicas)), {"--default"}} {
		b.count("policy changes", b.run(ctx, append([]string{"policy", "set", "-r", ":/"}, policy...)...))
		b.rest(ctx, 30)
	}
}

// rebalancing moves chunks off the spare chunkserver, whose disk is the fullest.
func (b *background) rebalancing(ctx context.Context, _ int) {
	b.count("rebalances", b.run(ctx, "rebalance"))
}

// restarts replaces a mount's worker until the test ends or signals the mount.
func (b *background) restarts(m *Mount) (stop func()) {
	return b.repeat(b.ctx, func(ctx context.Context, _ int) {
		if !b.rest(ctx, 10) {
			return
		}
		_, err := fusefs.Restart(m.Path)
		if b.count("mount restarts", err == nil); err != nil && mounted(m.Path) {
			b.fail(fmt.Sprintf("restart %s: %v", m.Name, err))
		}
	})
}
