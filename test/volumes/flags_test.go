package volumes

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// attempts are run on a file f and a directory d, which have a flag. d/x, other and sub have none.
var attempts = []string{
	"cat f", "ls d", "echo new >f", "echo more >>f", ": <>f", "truncate -s 2 f", "truncate -s 99999 f",
	"dd if=other of=f conv=notrunc status=none", "cp other f", "fallocate -p -l 2 f",
	"rm -f f", "mv f g", "mv other f", "ln f g", "chmod 600 f", "chown 5 f", "touch -c f", "touch -c -d yesterday f",
	"chmod 700 d", "touch -c d", "mv d e", "rm -f d/x", "mv d/x d/y", "mv d/x out", "echo x >d/new", "mkdir d/dir", "ln -s x d/link",
	"ln other d/hard", "mv -T other d/x", "mv sub d/sub", "echo inner >d/x", "chmod 600 d/x", "rm -rf d",
	"cat f", "ls d", "lsattr -d f d d/x | tr -cd 'ia\\n'",
}

// outcomes makes the files in one directory, sets their flag, and makes the attempts through another.
func (s *trashScene) outcomes(setter, user, flag string) (lines []string) {
	s.Shell(setter, fmt.Sprintf("mkdir %[1]s; cd %[1]s; mkdir d sub; echo data >f; echo 1 >d/x; echo 2 >other", flag))
	s.Shell(user, "cd "+flag+"; cat f d/x; ls -l . d") // fills the caches
	s.Shell(setter, fmt.Sprintf("cd %[1]s; chattr +%[1]s f d", flag))
	defer s.Shell(setter, fmt.Sprintf("cd %[1]s; chattr -%[1]s f d; echo free >f; cd ..; rm -r %[1]s", flag))
	for _, attempt := range attempts {
		out, err := s.Command(filepath.Join(user, flag), "env", "LC_ALL=C", "bash", "-c", attempt).Wait(cluster.JobLimit)
		if err != nil {
			out = fmt.Sprint("refused; with EPERM: ", strings.Contains(out, "not permitted"))
		}
		lines = append(lines, fmt.Sprintf("+%s, %s: %q", flag, attempt, out))
	}
	return lines
}

func TestFlagsAsOnALocalFilesystem(t *testing.T) {
	cluster.NeedsProgram(t, "chattr")
	s := newTrashScene(t, cluster.Options{})
	if out, err := exec.Command("sh", "-c", `chattr +a "$0" && chattr -a "$0"`, s.local).CombinedOutput(); err != nil {
		t.Skipf("%s has no flags to compare with: %s", s.local, out)
	}
	for _, flag := range []string{"i", "a"} {
		want := s.outcomes(s.local, s.local, flag)
		for _, user := range []*cluster.Mount{s.one, s.other} {
			for i, got := range s.outcomes(s.one.Path, user.Path, flag) {
				if got != want[i] {
					t.Errorf("%s\nlocally: %s", got, want[i])
				}
			}
		}
	}
	s.sh(`
		touch f; chown 1001 f; fails "not permitted" as 1001 chattr +i f; fails "not supported" chattr +d f
		mkdir d; touch d/{f,g}; chattr +i d/f; fails "not permitted" distrifs rm -r d; test "$(ls d)" = f`)
}

// A flag keeps the data as it is, and a new chain changes none. G1
func TestImmutableFileIsSyncedAfterItsChainHasFailed(t *testing.T) {
	cluster.NeedsProgram(t, "chattr")
	t.Parallel()
	c := cluster.Start(t, cluster.Options{})
	m := c.Mount()
	f, err := os.Create(filepath.Join(m.Path, "f"))
	expect.NoError(t, err)
	defer f.Close()
	_, err = f.WriteString(strings.Repeat("x", 300000))
	expect.NoError(t, err)
	c.Shell(m.Path, "chattr +i f")
	c.Chunkservers[0].Kill()
	expect.NoError(t, f.Sync())
}

func TestFlagsBindOpenFiles(t *testing.T) {
	cluster.NeedsProgram(t, "chattr")
	s := newTrashScene(t, cluster.Options{})
	for i, m := range []*cluster.Mount{s.one, s.other} {
		name := fmt.Sprint("f", i)
		f, err := os.Create(filepath.Join(m.Path, name))
		expect.NoError(t, err)
		defer f.Close()
		want := func(what string, got, want error) {
			t.Helper()
			if !errors.Is(got, want) {
				t.Errorf("mount %d, %s: got %v, want %v", i, what, got, want)
			}
		}
		write := func(text string, off int64) error { _, err := f.WriteAt([]byte(text), off); return err }
		alter := func() {
			t.Helper()
			want("overwrite", write("xx", 0), unix.EPERM)
			want("truncate", f.Truncate(1), unix.EPERM)
			want("punch", unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 0, 2), unix.EPERM)
			want("setxattr", unix.Fsetxattr(int(f.Fd()), "user.a", nil, 0), unix.EPERM)
		}
		want("write", write("buffered", 0), nil)
		s.sh("chattr +i " + name)
		alter()
		want("append", write("x", 8), unix.EPERM)
		s.sh("chattr =a " + name)
		alter()
		want("append", write("+", 8), nil)
		want("sync", f.Sync(), nil)
		s.sh("chattr -a " + name)
		want("overwrite without flags", write("B", 0), nil)
		want("sync", f.Sync(), nil)
		s.sh(fmt.Sprintf("test $(cat %[1]s)$(cat $OTHER/%[1]s) = Buffered+Buffered+", name))
	}
}
