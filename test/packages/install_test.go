package packages

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/distrifs/distrifs/test/internal/expect"
)

// tree maps each file below root to its link target, or to "" if it is no symbolic link.
func tree(t *testing.T, root string) map[string]string {
	t.Helper()
	files := map[string]string{}
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		target := ""
		if d.Type() == fs.ModeSymlink {
			target, err = os.Readlink(path)
		}
		files[path[len(root):]] = target
		return err
	})
	expect.NoError(t, err)
	return files
}

func TestMakeInstallAndUninstall(t *testing.T) {
	t.Parallel()
	n, root := arrive(t), t.TempDir()
	n.env = append(n.env, "DESTDIR="+root)
	leaves := func(script string, want map[string]string) {
		t.Helper()
		n.types(script)
		if got := tree(t, root); !maps.Equal(got, want) {
			t.Fatalf("%s leaves\n%q, want\n%q", script, got, want)
		}
	}
	programs := func(prefix string) map[string]string {
		files := map[string]string{}
		for _, name := range []string{"distrifs", "distrifs-master", "distrifs-chunkd", "distrifs-mount"} {
			files[prefix+"/bin/"+name] = ""
		}
		return files
	}
	installed := programs("/usr/local")
	for _, name := range []string{"mount.distrifs", "mount.fuse.distrifs", "umount.distrifs", "umount.fuse.distrifs"} {
		installed["/sbin/"+name] = "/usr/local/bin/distrifs-mount"
	}

	leaves("make install", installed)
	n.types(`"$DESTDIR"/usr/local/bin/distrifs --version`)

	// A second installation comes and goes without touching the first.
	both := programs("/opt/other")
	maps.Copy(both, installed)
	leaves("make install PREFIX=/opt/other SBIN=", both)
	leaves("make uninstall PREFIX=/opt/other", installed)

	// A package has taken over one helper, and another program shares the directory.
	n.types(`cd "$DESTDIR"; ln -sf /usr/bin/distrifs-mount sbin/mount.distrifs; touch usr/local/bin/distrifs-other`)
	foreign := map[string]string{"/sbin/mount.distrifs": "/usr/bin/distrifs-mount", "/usr/local/bin/distrifs-other": ""}
	leaves("make uninstall", foreign)
	leaves("make uninstall", foreign) // nothing left to remove is no error
}
