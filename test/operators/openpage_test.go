package operators

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func TestNoPathReachesAnOpenPageOrTheMetrics(t *testing.T) {
	t.Parallel()
	const secret = "classified"
	c := cluster.Start(t, cluster.Options{ChunkSize: 1 << 20, Memory: true, Open: true, MasterArgs: withPage, Background: -1})
	one := dial(t, c, "host pid 1 mount /"+secret)
	for _, dir := range []string{"volume", "quota", "policy", "trash", "schedule", "source"} {
		tool(t, c, 0, "", "mkdir", ":/"+secret+"-"+dir)
		write(t, one, "/"+secret+"-"+dir+"/"+secret+"-file", 64<<10)
	}
	for _, command := range []string{
		"volume create :/#-new",
		"snapshot create :/#-volume #-monday",
		"quota set :/#-quota --bytes 64KiB",
		"policy set -r :/#-policy --replicas 1",
		"trash set :/#-trash --keep 1h",
		"rm :/#-trash/#-file",
		"snapshot schedule :/#-schedule --every 1h --keep 2",
		"mirror :/#-source :/#-target --once",
	} {
		tool(t, c, 0, "", strings.Fields(strings.ReplaceAll(command, "#", secret))...)
	}
	tool(t, c, 1, secret, "snapshot", "delete", ":/"+secret+"-volume", secret+"-tuesday")
	locked, err := one.OS(t.Context()).OpenFile("/"+secret+"-volume/"+secret+"-file", os.O_RDWR, 0)
	expect.NoError(t, err)
	_, err = locked.File().SetLock(t.Context(), client.Lock{Mode: client.LockExclusive, Owner: 1, End: 99}, false)
	expect.NoError(t, err)
	untilShown(t, c, secret+"-policy", "health")
	untilShown(t, c, secret+"-quota", "events")

	status, err := c.Status()
	expect.NoError(t, err)
	page := "http://" + status.Masters[0].WebAddress
	cluster.Until(t, webLimit, "the page has all that names a path", func() error {
		var served string
		for _, path := range []string{"/", "/api/state", "/api/state?day", "/metrics", "/healthz", "/readyz"} {
			served += fetch(t, page+path)
		}
		if i := strings.Index(served, secret); i >= 0 {
			t.Fatalf("it serves: %s", served[max(i-200, 0):min(i+200, len(served))])
		}
		for _, want := range []string{
			"quota_near_limit", "single_replica", `"a user"`, "keeps 1h", "the schedule 1h", "of cluster", "holds a write lock", "The disks use",
			"distrifs_cluster_mirror_lag_seconds", "distrifs_cluster_quota_used_ratio",
		} {
			if !strings.Contains(served, want) {
				return fmt.Errorf("it lacks %q", want)
			}
		}
		return nil
	})
}
