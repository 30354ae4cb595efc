package chaos

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const repackEvery = 25 // commits

// repository makes git commits through each mount in turn.
type repository struct {
	dirs    []string
	commits []string
}

func git(dir string, args ...string) (string, error) {
	return output("git", append([]string{
		"-C", dir, "-c", "user.name=chaos", "-c", "user.email=chaos@example.com", "-c", "gc.auto=0", "-c", "maintenance.auto=false",
	}, args...)...)
}

func startGit(_ string, dirs []string) (program, error) {
	if err := errors.Join(os.Setenv("GIT_CONFIG_GLOBAL", os.DevNull), os.Setenv("GIT_CONFIG_NOSYSTEM", "1")); err != nil {
		return nil, err
	}
	_, err := git(dirs[0], "init", "--quiet", "--template=")
	return &repository{dirs: dirs}, err
}

func (r *repository) step(n int) error {
	dir := r.dirs[n%len(r.dirs)]
	if err := os.WriteFile(filepath.Join(dir, fmt.Sprint("file-", n%7)), []byte(strings.Repeat(rand.Text(), 1+n%500)), 0o644); err != nil {
		return err
	}
	commands := [][]string{{"add", "--all"}, {"commit", "--quiet", "--message", fmt.Sprint(n)}, {"rev-parse", "HEAD"}}
	var head string
	for _, args := range commands {
		var err error
		if head, err = git(dir, args...); err != nil {
			return err
		}
	}
	if r.commits = append(r.commits, head); len(r.commits)%repackEvery != 0 {
		return nil
	}
	if _, err := git(dir, "gc", "--quiet"); err != nil {
		return err
	}
	return r.finish(r.dirs[(n+1)%len(r.dirs)])
}

// finish wants every commit, intact objects, and files that equal the last commit.
func (r *repository) finish(dir string) error {
	if _, err := git(dir, "fsck", "--full", "--strict"); err != nil {
		return err
	}
	list, err := git(dir, "rev-list", "--reverse", "HEAD")
	if got := strings.Fields(list); err == nil && !slices.Equal(got, r.commits) {
		return fmt.Errorf("WRONG: the %d commits in %s are not the %d that were made", len(got), dir, len(r.commits))
	}
	changes, statusErr := git(dir, "status", "--porcelain")
	if changes != "" {
		return fmt.Errorf("WRONG: %s differs from its last commit: %s", dir, changes)
	}
	return errors.Join(err, statusErr)
}
