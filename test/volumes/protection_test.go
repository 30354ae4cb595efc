package volumes

import (
	"errors"
	"os"
	"testing"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func TestADirectoryWithSettingsIsBusy(t *testing.T) {
	s := newScene(t, cluster.Options{Chunkservers: 1})
	m, sdk := s.Mount(), s.Client()
	for dir, setting := range map[string]string{
		"bytes": "quota set :/v/bytes --bytes 1G",
		"total": "quota set :/v/total --total 1G",
		"users": "quota set :/v/users --every-user --inodes 9",
		"trash": "trash set :/v/trash --keep 1h",
	} {
		s.Shell(m.Path, "mkdir -p v/"+dir) // under this mount's exclusive lease
		s.says(setting)
		s.Shell(m.Path+"/v", snapshotFunctions+"d="+dir+`; mkdir -p other; fails busy "rmdir $d"; fails busy "mv -T other $d"
			touch $d/f; fails busy "rmdir $d"; fails busy "rm -rf $d"; test ! -e $d/f; mv $d moved; mv moved $d; touch $d/f`)
		s.refuses("rm -r :/v/"+dir, "/v/"+dir, "'distrifs volume remove'", "'distrifs volume dissolve'")
		for _, err := range []error{sdk.RemoveAll(t.Context(), "/v/"+dir), sdk.RenamePath(t.Context(), "/v/other", "/v/"+dir)} {
			if !errors.Is(err, proto.Busy) {
				t.Errorf("%s: the SDK gets %v", dir, err)
			}
		}
	}
	s.Shell(m.Path, "mkdir timed other")
	s.says("snapshot schedule :/timed --every 52w --keep 1")
	s.Shell(m.Path, snapshotFunctions+`fails busy "rmdir timed"; fails busy "mv -T other timed"`)
	s.refuses("rm -r :/v", "has a quota, a trash or a snapshot schedule")
	s.says("quota list", "/v/bytes", "/v/total", "/v/users")

	s.says("quota set :/v/bytes --bytes none")
	s.says("volume dissolve :/v/total --yes")
	_, err := sdk.SetTrash(t.Context(), "/v/trash", 0, 0)
	expect.NoError(t, err)
	s.Shell(m.Path+"/v", "rmdir bytes total trash")
	s.says("volume create :/v")
	s.says("volume remove :/v --yes", "removed the volume /v")
}

func TestQuotaListShowsTheUsersUnderADefault(t *testing.T) {
	cluster.NeedsRoot(t, "to give files away")
	s := newScene(t, cluster.Options{Chunkservers: 1})
	s.Shell(s.Mount().Path, "mkdir v; touch v/{a,b,c}; chown 54321 v/a v/b; chown 54322 v/c")
	s.says("quota set :/v --every-user --inodes 2")
	s.says("quota set :/v --user 54322 --inodes 7")
	s.says("quota list", "2 2 /v, user 54321 (default)", "1 7 /v, user 54322")
	s.says("quota list --user 54321", "2 2 /v, user 54321 (default)")
	s.says("quota list --user 54323", "/v, default for each user")
}

func TestRestoreSparesFilesThatAreOpenForWriting(t *testing.T) {
	s := newScene(t, cluster.Options{Chunkservers: 1})
	for _, m := range []*cluster.Mount{s.Mount(), s.Mount("-o", "no-leases")} {
		s.Shell(m.Path, "mkdir v; cd v; echo old >changed; echo old >same; echo old >read")
		s.says("snapshot create :/v s")
		s.Shell(m.Path, "echo new >v/read")
		open := func(name string, flags int) *os.File {
			f, err := os.OpenFile(m.Path+"/v/"+name, flags, 0o644)
			expect.NoError(t, err)
			t.Cleanup(func() { f.Close() })
			return f
		}
		same, read := open("same", os.O_RDWR), open("read", os.O_RDONLY)
		for _, name := range []string{"changed", "created"} {
			f := open(name, os.O_WRONLY|os.O_CREATE)
			_, err := f.WriteString("new\n")
			expect.NoError(t, errors.Join(err, f.Sync()))
			s.refuses("snapshot restore :/v s", "nothing was restored", `"`+name+`": it is open for writing on`, m.Path)
			s.expect("a dry run", s.Tool("snapshot", "restore", ":/v", "s", "--dry-run"), false, []string{`refused: "` + name + `": it is open`})
			_, err = f.WriteString("more\n")
			expect.NoError(t, errors.Join(err, f.Close()))
		}
		s.says("snapshot restore :/v s", "restored /v to s")
		expect.NoError(t, errors.Join(same.Close(), read.Close()))
		s.Shell(m.Path, `test "$(cat v/changed v/read)" = "$(cat v/same v/same)"; mv v v$$`)
	}
}
