//go:build linux

package clusterdir

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func writeFiles(t *testing.T, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte("x"), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestPurgeRemovesOnlyOurs(t *testing.T) {
	const chunk = "chunk-01234567-89ab-4def-0000-0003000000ab"
	ours := []string{"cluster.json", "lock", "log/supervisor.log", "log/chunkserver-1.log.1", "master/lock",
		"master/master-00000000000000000001.log", "chunkserver-0/superblock", "chunkserver-0/boot",
		"master-1/master-00000000000000000001.log", "log/master-1.log",
		"chunkserver-0/ab/" + chunk, "chunkserver-0/quarantine/" + chunk + ".7",
		"chunkserver-0/quarantine/" + chunk + ".version-2", "chunkserver-0/quarantine/" + chunk + ".inode-5.index-0.version-2.bytes-9",
		"chunkserver-0/backups/revocations",
		"chunkserver-0/backups/distrifs-01234567-89ab-4def-8000-000000000000-r0-s1-i9-20260101T000000Z-0a.backup"}
	for _, foreign := range [][]string{nil, {"precious/file", "log/notes.txt", "log/app.log", "master/thesis.tex",
		"chunkserver-0/notes", "chunkserver-0/ab/notes", "chunkserver-0/saved/" + chunk,
		"chunkserver-1/notes", "chunkserver-0.bak/superblock", "chunkserver-7/superblock", "chunkserver-notes",
		"master-2/master-00000000000000000001.log"}} {
		dir := filepath.Join(t.TempDir(), "cluster")
		all := slices.Concat(ours, foreign)
		writeFiles(t, dir, all...)
		if err := Purge(dir, &File{Settings: Settings{Chunkservers: 2}, MasterDirs: 2}); err != nil {
			t.Fatal(err)
		}
		for _, name := range all {
			if left := Exists(filepath.Join(dir, name)); left != slices.Contains(foreign, name) {
				t.Errorf("%s is left: %v", name, left)
			}
		}
		if foreign == nil && Exists(dir) {
			t.Error("the empty directory is still there")
		}
	}
}

func TestNewClusterTakesOverNoFile(t *testing.T) {
	for name, clash := range map[string]bool{"lock": true, "log/supervisor.log": true, "master/lock": true, "log/app.log": false} {
		dir := t.TempDir()
		writeFiles(t, dir, name)
		if err := RefuseNameClash(dir); (err != nil) != clash {
			t.Errorf("%s: %v", name, err)
		}
		writeFiles(t, dir, "cluster.json")
		if err := RefuseNameClash(dir); err != nil {
			t.Errorf("%s of an existing cluster: %v", name, err)
		}
	}
}
