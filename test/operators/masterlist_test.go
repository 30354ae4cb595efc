package operators

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func TestListsOfMastersInPathsAndMountSources(t *testing.T) {
	l := newLocal(t)
	l.must("up", "--detach", "--dir", l.dir, l.portFlag(), "--chunkservers", "1")
	list := fmt.Sprintf("127.0.0.1:%d,[::1]:%[1]d,127.0.0.1:%d", l.port+7, l.port) // only the last one answers
	l.must("mkdir", list+":/a,b")
	l.must("--master", list+",", "stat", ":/a,b")
	if out := l.must("--master", list, "status", "--json"); !strings.Contains(out, `"role": "leader"`) || !strings.Contains(out, `"lag": 0`) {
		t.Errorf("status of one master: %s", out)
	}

	helper := filepath.Join(l.Dir, "mount.distrifs")
	expect.NoError(t, os.Symlink(cluster.Binary(t, "distrifs-mount"), helper))
	source := list + ":/a,b"
	l.asUser("bash", "-ec", fmt.Sprintf(`
		%[1]s '%[2]s' %[3]s -o noatime
		trap 'umount %[3]s' EXIT
		echo hello >%[3]s/file
		%[1]s '%[2]s' %[3]s -o remount,ro
		grep -F '%[2]s %[3]s fuse.distrifs ro,' /proc/mounts`, helper, source, l.mount)).Must()
	if out := l.must("cat", source+"/file"); out != "hello\n" {
		t.Errorf("cat: %q", out)
	}
}

func TestUpRefusesALostMasterDirectory(t *testing.T) {
	l := newLocal(t)
	l.must("up", "--detach", "--dir", l.dir, l.portFlag(), "--chunkservers", "1")
	l.must("down", "--dir", l.dir)
	master := filepath.Join(l.dir, "master")
	expect.NoError(t, os.RemoveAll(master))
	for _, masters := range []string{"1", "3"} {
		l.refused([]string{master, "distrifs restore"}, "up", "--detach", "--dir", l.dir, "--masters", masters)
	}
	if _, err := os.Stat(master); err == nil {
		t.Error("the refused start created a master directory")
	}
}
