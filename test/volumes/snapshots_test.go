package volumes

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

const snapshotLimit = time.Minute

// snapshotFunctions are for scripts. describe prints all that a copy of a tree must keep.
const snapshotFunctions = `export LC_ALL=C
	describe() (cd $1; find . -printf '%p %y %m %U %G %T@ %l\n' ! -type d -printf '%p %n %s\n' | sort
		find . | sort | xargs getfattr -h -d -m '^user\.|^system\.posix'; find . -type f | sort | xargs md5sum)
	fails() { local out; if out=$(bash -c "$2" 2>&1) || [[ $out != *"$1"* ]]; then echo "$2: '$out', want '$1'"; exit 1; fi; }
`

const makeSnapshotTree = `mkdir -p v/dir/sub v/empty v/gone/deep; cd v; echo small >dir/small; ln dir/small link; echo x >gone/deep/x
	head -c 3000000 /dev/urandom >large; cp large reflinked; ln -s dir/small symlink; mkfifo fifo; : >nothing
	echo data | dd of=sparse bs=1M seek=5 status=none; truncate -s 9M sparse; cp /bin/true program
	setfattr -n user.a -v b large; setfacl -m u:1234:r dir/small; setfacl -d -m g:99:rx dir; (cd dir/sub; seq 300 | xargs touch)
`

const changeTree = `echo new | dd of=large bs=1 seek=1500000 conv=notrunc status=none; echo more >>link; truncate -s 100 reflinked
	fallocate -p -o 5M -l 1M sparse; rm -r gone symlink dir/sub/1*; setfattr -x user.a large; setfacl -b dir/small
	mv dir empty/moved; chmod 600 program; echo added >added; mv added nothing; sync large link
`

func TestToolsReadASnapshot(t *testing.T) {
	for _, program := range []string{"rsync", "setfacl", "setfattr"} {
		cluster.NeedsProgram(t, program)
	}
	c := newScene(t, cluster.Options{})
	writer, reader, local := c.Mount(), c.Mount(), t.TempDir()
	want := c.Shell(writer.Path, snapshotFunctions+makeSnapshotTree+"describe .")
	c.Shell(reader.Path, "ls -l v >/dev/null; test ! -e v/.snapshots") // which must not stay cached
	c.Tool("snapshot", "create", ":/v", "s").Must()
	c.Shell(writer.Path+"/v", "exec 3<.snapshots/s/large; sum=$(md5sum <large); "+changeTree+`test "$sum" = "$(md5sum <&3)"`)

	for _, script := range []string{
		"describe v/.snapshots/s",
		"cp -a v/.snapshots/s copy; diff -r --no-dereference -x fifo v/.snapshots/s copy; describe copy",
		"rsync -aHAXS v/.snapshots/s/ $L/rsync; describe $L/rsync",
		"mkdir $L/tar; tar -C v/.snapshots/s --posix --acls --xattrs -Sc . | tar -C $L/tar --acls --xattrs -xp; describe $L/tar",
	} {
		if got := c.Shell(reader.Path, snapshotFunctions+"L="+local+"; "+script); got != want {
			lines := strings.Split(want, "\n")
			t.Errorf("%s: unexpected %q", script, slices.DeleteFunc(strings.Split(got, "\n"), func(l string) bool { return slices.Contains(lines, l) }))
		}
	}
	c.Shell(reader.Path+"/v", snapshotFunctions+`set -x; test "$(ls -A | grep -c snapshots)" = 0; test "$(ls .snapshots)" = s
		fails differ 'diff -q large .snapshots/s/large'
		fails 'File exists' 'mkdir .snapshots'
		for change in 'mkdir .snapshots/new' 'rmdir .snapshots/s' 'mv .snapshots/s .snapshots/t' 'rmdir .snapshots' 'mv .snapshots x'; do
			fails Read-only "$change"
		done
		cd .snapshots/s; ./program; flock large true; test "$(pwd -P)" = "$PWD"; test link -ef dir/small; test $(stat -c %b sparse) = 8
		for change in 'echo >>large' ': >large' 'touch new' 'touch large' 'truncate -s 5 large' 'fallocate -l 9M large' 'chmod 600 large' \
			'perl -e "truncate q(large), 5 or die \$!"' 'perl -e "truncate q(large), 0 or die \$!"' \
			'mkdir new' 'mkfifo new' 'ln -s a new' 'ln large new' 'ln large ../../new' 'ln ../../large new' 'rm -f large' 'rmdir empty' \
			'mv large new' 'mv large ../../new' 'mv ../../large .' 'setfattr -n user.b large' 'setfattr -x user.a large' 'setfacl -m u:5:r large'; do
			fails Read-only "$change"
		done`)
	if got := c.Shell(writer.Path, snapshotFunctions+"describe v/.snapshots/s"); got != want {
		t.Errorf("the snapshot has changed:\n%s", got)
	}
	c.Shell(c.Mount("-o", "inode32").Path, "test ! -e v/.snapshots")
	c.Tool("fsck").Must()
}

func TestDeletingASnapshotEndsItsReadersAndFreesItsData(t *testing.T) {
	for _, leaseTime := range []string{"10s", "0"} {
		t.Run("lease time "+leaseTime, func(t *testing.T) {
			c := newScene(t, cluster.Options{Chunkservers: 1, MasterArgs: []string{"--lease-time", leaseTime}})
			writer, reader := c.Client().OS(t.Context()), c.Client().OS(t.Context())
			old := bytes.Repeat([]byte("old."), chunkSize)
			expect.NoError(t, writer.Mkdir("/v", 0o755), writer.WriteFile("/v/kept", old, 0o644), writer.WriteFile("/v/removed", old, 0o644))
			c.Tool("snapshot", "create", ":/v", "s").Must()
			expect.NoError(t, writer.Remove("/v/removed"))
			f, err := reader.Open("/v/.snapshots/s/kept")
			expect.NoError(t, err)
			defer f.Close()
			got := make([]byte, 4)
			if _, err := f.ReadAt(got, 2*chunkSize); err != nil || string(got) != "old." {
				t.Fatalf("read %q: %v", got, err)
			}

			c.Tool("snapshot", "delete", ":/v", "s").Must()
			c.awaitChunks(4)
			live, err := writer.OpenFile("/v/kept", os.O_WRONLY, 0)
			expect.NoError(t, err)
			_, err = live.WriteAt([]byte("new."), 2*chunkSize)
			expect.NoError(t, err, live.Close())
			if _, err := f.ReadAt(got, 2*chunkSize); proto.KindOf(err) != proto.Stale {
				t.Errorf("read %q from a deleted snapshot: %v", got, err)
			}
			if _, err := reader.Stat("/v/.snapshots"); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("without snapshots: %v", err)
			}
		})
	}
}

// Write-back must not acknowledge what the master will refuse.
func TestAVolumeWithSnapshotsCannotBeRemoved(t *testing.T) {
	c := newScene(t, cluster.Options{Chunkservers: 1})
	m := c.Mount()
	c.Shell(m.Path, "mkdir -p d/v; cd d/v; seq 20 | xargs touch")
	c.Tool("snapshot", "create", ":/d/v", "s").Must()
	c.Shell(m.Path+"/d", snapshotFunctions+`seq 20 | xargs mkdir; fails busy 'rm -r v'; fails busy 'mv -T 1 v'; touch later; sync .
		test $(ls v/.snapshots/s | wc -l) = 20; exec 3<v/.snapshots/s/1`)
	c.Tool("snapshot", "delete", ":/d/v", "s").Must()
	c.Shell(m.Path+"/d", "test ! -e v/.snapshots/s/1; rmdir v")
}

func TestSnapshotsOfCodedFiles(t *testing.T) {
	c := newScene(t, cluster.Options{Chunkservers: 3, Racks: 3})
	m := c.Mount("-o", "no-short-circuit")
	c.Shell(m.Path, "mkdir v; cd v; for f in a b; do head -c 2000000 /dev/urandom >$f; done; sync a b")
	sums := c.Shell(m.Path+"/v", "md5sum a b")
	c.Tool("snapshot", "create", ":/v", "replicated").Must()
	c.Shell(m.Path+"/v", "chmod 600 a") // a has a frozen copy with the old policy, b has none
	c.Tool("policy", "set", "-r", ":/v", "--erasure", "2+1", "--after", "0s").Must()
	c.WaitPolicy(snapshotLimit, "/v")
	c.Tool("snapshot", "create", ":/v", "coded").Must()
	c.Shell(m.Path+"/v", "for f in a b; do echo new | dd of=$f conv=notrunc,fsync status=none; test $(head -1 $f) = new; done")
	c.Chunkservers[0].Kill()
	m.Remount()
	for _, name := range []string{"replicated", "coded"} {
		if got := c.Shell(m.Path+"/v/.snapshots/"+name, "md5sum a b"); got != sums {
			t.Errorf("%s: %s, want %s", name, got, sums)
		}
	}
}

func TestFsckNamesLostFilesOfSnapshots(t *testing.T) {
	c := newScene(t, cluster.Options{Chunkservers: 1})
	files := c.Client().OS(t.Context())
	expect.NoError(t, files.MkdirAll("/v/d", 0o755), files.WriteFile("/v/d/f", []byte("data"), 0o644))
	c.Tool("snapshot", "create", ":/v", "s").Must()
	expect.NoError(t, files.Remove("/v/d/f"))
	c.Chunkservers[0].Stop()
	cluster.Until(t, snapshotLimit, "fsck names the file", func() error {
		if out, _ := c.Tool("fsck").Wait(snapshotLimit); !strings.Contains(out, "/v/.snapshots/s/d/f") {
			return errors.New(out)
		}
		return nil
	})
}

func TestASnapshotSurvivesARestartAndARestore(t *testing.T) {
	c := newScene(t, cluster.Options{Chunkservers: 1})
	m, backup := c.Mount(), c.Dir+"/backup"
	c.Shell(m.Path, "mkdir v; cd v; for f in changed removed; do head -c 1500000 /dev/urandom >$f; done")
	sums := c.Shell(m.Path+"/v", "md5sum changed removed")
	c.Tool("snapshot", "create", ":/v", "s").Must()
	c.Tool("backup", backup).Must()
	check := func(when string) {
		if got := c.Shell(m.Path+"/v/.snapshots/s", "md5sum changed removed"); got != sums {
			t.Errorf("after a %s: %s, want %s", when, got, sums)
		}
	}
	c.Shell(m.Path+"/v", "rm removed; echo new | dd of=changed conv=notrunc,fsync status=none; sync .")
	c.Master.Kill()
	c.Master.Launch()
	check("restart")

	m.Stop()
	c.Master.Kill()
	expect.NoError(t, os.RemoveAll(c.Master.Dir))
	if out := c.Tool("restore", backup, "--dir", c.Master.Dir).Must(); !strings.Contains(out, "warning: it has snapshots (1)") {
		t.Errorf("restore says: %s", out)
	}
	c.Master.Launch()
	cluster.Until(t, snapshotLimit, "nothing is lost", func() error {
		_, err := c.Tool("fsck").Wait(snapshotLimit)
		return err
	})
	m.Launch()
	m.WaitReady()
	c.Shell(m.Path+"/v", "echo newer | dd of=removed conv=notrunc,fsync status=none")
	check("restore")
}

func TestExportsAndReflinks(t *testing.T) {
	c := newScene(t, cluster.Options{Chunkservers: 1, Secure: true})
	all := c.Mount()
	c.Shell(all.Path, "mkdir a b; head -c 2500000 /dev/urandom >a/f; echo secret >b/f; sync a/f b/f")
	sum := c.Shell(all.Path, "md5sum <a/f")
	for _, volume := range []string{":/a", ":/b", ":/"} {
		c.Tool("snapshot", "create", volume, "of-"+volume[2:]).Must()
	}
	exported := c.Mount("--credentials", c.Join("a", auth.RoleClient, &pb.Export{Path: "/a"}))
	if got := c.Shell(exported.Path, "rm f; test $(ls .snapshots) = of-a; cp .snapshots/of-a/f back; md5sum <back"); got != sum {
		t.Errorf("in the export: %s, want %s", got, sum)
	}
	// The source is open on another mount, and the target is in another volume.
	c.Shell(all.Path, "exec 3<"+exported.Path+"/.snapshots/of-a/f; cp a/.snapshots/of-a/f b/clone; cp .snapshots/of-/b/f a/small; sync b/clone a/small")
	c.awaitChunks(4)
	got := c.Shell(all.Path, "for f in b/clone a/back; do echo x | dd of=$f conv=notrunc,fsync status=none; done; md5sum <.snapshots/of-/a/f")
	if got != sum {
		t.Errorf("after writes to its clones: %s, want %s", got, sum)
	}
}

func TestDiffThroughTheSDK(t *testing.T) {
	c := newScene(t, cluster.Options{Chunkservers: 1})
	sdk := c.Client()
	files := sdk.OS(t.Context())
	expect.NoError(t, files.MkdirAll("/v/d/e", 0o755), files.WriteFile("/v/d/e/f", []byte("1"), 0o644), files.WriteFile("/v/same", nil, 0o644))
	c.Tool("snapshot", "create", ":/v", "old").Must()
	expect.NoError(t, files.WriteFile("/v/d/e/f", []byte("2"), 0o644), files.Rename("/v/d", "/v/moved"), files.Mkdir("/v/many", 0o755))
	const many = 3000 // several pages
	for i := range many {
		expect.NoError(t, files.Symlink("x", fmt.Sprint("/v/many/", i)))
	}
	c.Tool("snapshot", "create", ":/v", "new").Must()
	marks := map[client.SnapshotChangeKind]string{client.SnapshotRemoved: "-", client.SnapshotAdded: "+", client.SnapshotModified: "M"}
	for _, test := range [][3]string{
		{"old", "new", "+many +moved -d M. Mmoved/e/f"},
		{"new", "old", "+d -many -moved M. Md/e/f"},
		{"", "new", "+many +moved +moved/e +moved/e/f +same"},
	} {
		var lines []string
		links := map[string]bool{}
		for change, err := range sdk.DiffSnapshots(t.Context(), "/v", test[0], test[1]) {
			if expect.NoError(t, err); strings.HasPrefix(change.Path, "many/") && !links[change.Path] {
				links[change.Path] = true
			} else {
				lines = append(lines, marks[change.Kind]+change.Path)
			}
		}
		if slices.Sort(lines); strings.Join(lines, " ") != test[2] || len(links) != many {
			t.Errorf("from %q to %q: %q and %d links", test[0], test[1], lines, len(links))
		}
	}
	var last error
	for _, last = range sdk.DiffSnapshots(t.Context(), "/v", "missing", "new") {
	}
	if !errors.Is(last, syscall.ENOENT) || !strings.Contains(last.Error(), `no snapshot named "missing"`) {
		t.Errorf("a missing snapshot: %v", last)
	}
}

// awaitChunks waits until the chunkservers have so many chunks with data.
func (s scene) awaitChunks(want uint64) {
	s.t.Helper()
	cluster.Until(s.t, snapshotLimit, "the number of chunks is right", func() error {
		status, err := s.Status()
		if got := status.GetChunks().GetCommitted(); err == nil && got != want {
			err = fmt.Errorf("%d chunks, want %d", got, want)
		}
		return err
	})
}
