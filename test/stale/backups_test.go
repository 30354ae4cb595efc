package stale

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta/backup"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// restoreFrom replaces the master by a restore from a chunkserver's disk after a power cut.
func (c *cluster) restoreFrom(server int, source string) {
	c.Helper()
	to := c.disks[server].CrashClone(1)
	_, err := backup.Restore(backup.RestoreOptions{FS: to, Source: source, Dir: "/m", Now: time.Now()})
	expect.NoError(c, err)
	c.startMaster(to)
	time.Sleep(15 * time.Second)
}

func TestFilesSurviveTheMastersDiskByDefault(t *testing.T) {
	inCluster(t, func(c *cluster) {
		for server := range c.disks {
			name := "/" + strings.Repeat("n", server+1)
			c.write(name, 0, name)
			time.Sleep(time.Minute)
			if s, _ := c.status(); !s.StoredBackup.Current || len(s.StoredBackup.Nodes) != 3 {
				c.Fatalf("the backup is %v", s.StoredBackup)
			}
			c.restoreFrom(server, "/c")
			c.wantFile("/old", "old")
			c.wantFile(name, name)
		}
	})
}

func TestOtherMastersDisplaceNoBetterBackup(t *testing.T) {
	inCluster(t, func(c *cluster) {
		early := c.restore(c.masterDisk)
		c.write("/new", 0, "new")
		time.Sleep(time.Minute)
		s, _ := c.status()

		c.startMaster(disk.NewMem()) // of a new cluster
		time.Sleep(time.Minute)
		c.startMaster(early)
		for range 4 {
			time.Sleep(time.Minute)
			expect.NoError(c, c.mkdir(time.Now().Format("/150405")))
		}
		c.restoreFrom(0, "/c/backups/"+s.StoredBackup.File)
		c.wantFile("/new", "new")
	})
}

func TestHealthWarnsWhileBackupsKeepFailing(t *testing.T) {
	inCluster(t, func(c *cluster) {
		problems := func() (codes string) {
			s, _ := c.status()
			for _, p := range diagnosis.Of(s, time.Now()).Problems {
				if p.Severity != diagnosis.OK {
					codes += p.Code
				}
			}
			return codes
		}
		for _, d := range c.disks {
			d.SetHook(func(op disk.Op, name string) error {
				if op == disk.OpWrite && strings.Contains(name, "/backups/") {
					return syscall.EDQUOT
				}
				return nil
			})
		}
		c.write("/new", 0, "new")
		if time.Sleep(6 * time.Minute); problems() != "backup_not_stored" {
			c.Errorf("the problems are %q", problems())
		}
		for _, d := range c.disks {
			d.SetHook(nil)
		}
		if time.Sleep(4 * time.Minute); problems() != "" {
			c.Errorf("the problems are still %q", problems())
		}
	})
}
