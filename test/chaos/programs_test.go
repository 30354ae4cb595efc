package chaos

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
)

const (
	programsDir  = workDir + "/programs"
	programPause = 500 * time.Millisecond // between two steps

	// Files in the stage's directory, by which it directs the programs.
	pauseFile = "pause"
	finalFile = "final" // a symbolic link to the programs' directory on a new mount
)

// A program drives a real application, and remembers what that has acknowledged.
type program interface {
	// step changes the data through the mounts. Nothing is left to be written back afterwards.
	step(n int) error
	// finish ends the application, and checks all its data in a directory.
	finish(dir string) error
}

var programs = []struct {
	name  string
	tools []string
	root  bool
	// start takes a local directory, and the program's own directory on each mount.
	start func(local string, dirs []string) (program, error)
}{
	{"sqlite", []string{"sqlite3"}, false, startSQLite},
	{"git", []string{"git"}, false, startGit},
	{"ext4", []string{"mkfs.ext4", "e2fsck", "mount", "umount"}, true, startExt4},
}

func init() {
	for _, p := range programs {
		cluster.Register(p.name, func(args []string) error {
			running, err := p.start(args[0], args[1:])
			if err != nil {
				return err
			}
			return runProgram(running, p.name, args[0])
		})
	}
}

// runProgram makes at least one step. While it is paused, a file with its name says so.
func runProgram(p program, name, local string) error {
	paused := filepath.Join(local, name+".paused")
	for n := 0; ; time.Sleep(programPause) {
		if dir, err := os.Readlink(filepath.Join(local, finalFile)); err == nil {
			fmt.Printf("%d steps", n)
			return p.finish(filepath.Join(dir, name))
		}
		_, err := os.Lstat(filepath.Join(local, pauseFile))
		if err == nil && n > 0 {
			err = os.WriteFile(paused, nil, 0o644)
		} else if err = os.RemoveAll(paused); err == nil {
			err, n = p.step(n), n+1
		}
		if err != nil {
			return fmt.Errorf("step %d: %w", n, err)
		}
	}
}

// output runs a command, which must succeed.
func output(name string, args ...string) (string, error) {
	cmd := exec.Command(name, args...)
	var complaints strings.Builder
	cmd.Stderr = &complaints
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%v: %w: %s%s", cmd.Args, err, out, &complaints)
	}
	return strings.TrimSpace(string(out)), err
}

func (s *stage) startPrograms() {
	s.programs = map[string]*cluster.Job{}
	for _, p := range programs {
		var lack error
		for _, tool := range p.tools {
			_, err := exec.LookPath(tool)
			lack = errors.Join(lack, err)
		}
		if _, err := os.Stat("/dev/loop-control"); p.root && (err != nil || os.Geteuid() != 0) {
			lack = errors.New("it needs root and loop devices")
		}
		if lack != nil {
			s.say("%s is left out: %v", p.name, lack)
			continue
		}
		s.c.Tool("mkdir", ":/"+programsDir+"/"+p.name).Must()
		args := []string{s.dir}
		for _, m := range s.c.Mounts {
			args = append(args, filepath.Join(m.Path, programsDir, p.name))
		}
		if cluster.WithoutLeases() { // the other mount sees its changes late
			args = args[:2]
		}
		s.programs[p.name] = s.c.Job(p.name, args...)
	}
}

func (s *stage) watchPrograms() {
	s.t.Helper()
	for name, job := range s.programs {
		if job.Done() {
			s.say("FAILED: %s has ended", name)
			s.t.Fatalf("%s: %s", name, job.Output())
		}
	}
}

// pausePrograms returns when all are between two steps.
func (s *stage) pausePrograms() (resume func()) {
	s.t.Helper()
	s.c.Shell(s.dir, "touch "+pauseFile)
	allPaused := func(want bool) func() error {
		return func() error {
			for name := range s.programs {
				if _, err := os.Lstat(filepath.Join(s.dir, name+".paused")); (err == nil) != want {
					return fmt.Errorf("waiting for %s", name)
				}
			}
			return nil
		}
	}
	s.until("the programs have paused", allPaused(true))
	return func() {
		s.c.Shell(s.dir, "rm "+pauseFile)
		s.until("the programs go on", allPaused(false))
	}
}

// finishPrograms has the paused programs check their data through a mount that has nothing cached.
func (s *stage) finishPrograms(fresh *cluster.Mount) {
	s.t.Helper()
	jobs := s.programs
	s.programs = nil
	if err := os.Symlink(filepath.Join(fresh.Path, programsDir), filepath.Join(s.dir, finalFile)); err != nil {
		s.t.Fatal(err)
	}
	for name, job := range jobs {
		s.say("%s has all its data after %s", name, job.Must())
	}
}
