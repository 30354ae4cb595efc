package backup

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/storedbackup"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// keep stores a backup as a chunkserver does, and returns its path.
func keep(t *testing.T, d *disk.Mem, dir string, cluster byte, start, index uint64, when time.Time) string {
	st := sample(t, cluster, 3)
	st.Apply(index, &state.BeginEpoch{Epoch: proto.Epoch(0).Skip(start, 2)})
	b := &pb.StoredBackup{Start: start, Index: index, Taken: when.Unix()}
	path := dir + "/backups/" + storedbackup.Name(proto.ClusterID{cluster}, b)
	must(t, errors.Join(d.MkdirAll(dir+"/backups", 0o700), disk.ReplaceFile(d, dir+"/superblock", nil, 0o600)))
	must(t, disk.ReplaceFile(d, path, encode(t, st, when), 0o600))
	return path
}

func TestTheNewestIntactSourceIsRestored(t *testing.T) {
	d := disk.NewMem()
	longest := keep(t, d, "/a", 1, 2, 900, taken.Add(time.Hour))
	restored := keep(t, d, "/b", 1, 1000, 20, taken)
	newest := keep(t, d, "/b", 1, 1000, 30, taken.Add(-time.Hour)) // the clock has gone back
	foreign := keep(t, d, "/foreign", 2, 2000, 10, taken)
	must(t, d.Rename(keep(t, d, "/empty", 1, 1000, 25, taken), "/file"))
	try := func(cluster byte, sources ...string) (took string, skipped int, err error) {
		o := RestoreOptions{FS: d.CrashClone(0), Source: sources[0], Dir: "/new", Cluster: proto.ClusterID{cluster}, Now: taken}
		choice, err := Restore(o, sources[1:]...)
		return choice.Path, len(choice.Skipped), err
	}
	want := func(path string, faults int, cluster byte, sources ...string) {
		t.Helper()
		if took, skipped, err := try(cluster, sources...); took != path || skipped != faults || err != nil {
			t.Errorf("%v: took %s after %d faults (%v), want %s after %d", sources, took, skipped, err, path, faults)
		}
	}
	refused := func(text string, sources ...string) {
		t.Helper()
		if _, _, err := try(0, sources...); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("%v: got %v, want %q", sources, err, text)
		}
	}
	for _, dir := range []string{"/", "/a", "/b", "/foreign", "/empty", "/empty/backups"} {
		must(t, d.SyncDir(dir))
	}
	want(longest, 0, 0, "/a")
	want(longest, 0, 0, longest)
	want(newest, 0, 0, "/b/backups")
	want(newest, 2, 0, "/a", "/empty", "/file", "/b", "/missing")
	want(foreign, 2, 2, "/b", "/foreign")
	refused("--cluster", "/b", "/foreign")
	refused("has no backup", "/empty")

	must(t, disk.ReplaceFile(d, newest, encode(t, sample(t, 1, 3), taken), 0o600))
	want("/file", 1, 0, "/a", "/b", "/file")
	must(t, disk.ReplaceFile(d, restored, []byte(magic), 0o600))
	want(longest, 2, 0, "/a", "/b")
	refused("truncated", "/b")
}

func TestSourcesThatHaveDivergedAreRefused(t *testing.T) {
	d := disk.NewMem()
	write := func(path string, index uint64, commands ...state.Command) {
		st := sample(t, 1, proto.FeatureLevel17)
		for i, c := range commands {
			if r := st.Apply(index+uint64(i), c); r.Kind != proto.OK {
				t.Fatalf("%T: %v", c, r.Kind)
			}
		}
		must(t, disk.ReplaceFile(d, path, encode(t, st, taken), 0o600))
	}
	later := proto.Epoch(0).Skip(2, 2)
	write("/common", 0)
	write("/acknowledged", 10, &state.Make{Parent: proto.RootInode, Name: []byte("new"), Mode: 0o644})
	write("/elected", 50, &state.BeginEpoch{Epoch: later})
	write("/restored", 50, restoreCommands(sample(t, 1, proto.FeatureLevel17), taken)...)
	try := func(sources ...string) (Choice, error) {
		return Restore(RestoreOptions{FS: d.CrashClone(0), Source: sources[0], Dir: "/new", Now: taken}, sources[1:]...)
	}
	if _, err := try("/common", "/acknowledged", "/elected"); err == nil || !strings.Contains(err.Error(), "lacks records that /acknowledged has") {
		t.Errorf("diverged sources: %v", err)
	}
	for newest, older := range map[string]string{"/elected": "/common", "/acknowledged": "/common", "/restored": "/acknowledged"} {
		if choice, err := try(older, newest); err != nil || choice.Path != newest {
			t.Errorf("%s and %s: took %q, %v", older, newest, choice.Path, err)
		}
	}
}
