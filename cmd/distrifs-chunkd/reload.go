package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/chunk"
	"github.com/distrifs/distrifs/cmd/internal/cli"
)

// reloader gives the server the data directories of its settings files at each SIGHUP.
type reloader struct {
	read  func() ([]string, error) // returns none if they were given in another way
	check func(dir string) error   // for a new one
	inUse []string                 // for certain; these are not checked, because their disks may have failed
}

func (r *reloader) start(ctx context.Context, server *chunk.Server, log *slog.Logger) {
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	go func() {
		for {
			select {
			case <-hangups:
			case <-ctx.Done():
				return
			}
			err := r.reload(server)
			if server.ReportReload(err); err != nil {
				log.Error("cannot apply the settings file", "error", err)
			}
		}
	}()
}

func (r *reloader) reload(server *chunk.Server) error {
	dirs, err := r.read()
	if err != nil || len(dirs) == 0 {
		return err
	}
	for _, dir := range dirs {
		if !slices.Contains(r.inUse, dir) {
			if err := checkAdded(dir, dirs); err != nil {
				return err
			}
			if err := r.check(dir); err != nil {
				return err
			}
		}
	}
	if err = server.SetDirs(dirs); err != nil {
		dirs = slices.DeleteFunc(dirs, func(dir string) bool { return !slices.Contains(r.inUse, dir) })
	}
	r.inUse = dirs
	return err
}

// rereadDirs parses all settings as a start with args would, and so refuses the same ones. It returns
// the data directories if the settings files decide them.
func rereadDirs(ctx context.Context, args []string, log *slog.Logger) (dirs []string, err error) {
	cmd := newCommand(func(cmd *cobra.Command, s settings) error {
		if cli.FromFiles(cmd, "dir") {
			dirs = s.config.Dirs
			return nil
		}
		ignored, err := cli.FileValues(cmd, "dir")
		if len(ignored) > 0 && !slices.Equal(dirSet(ignored), dirSet(s.config.Dirs)) {
			log.Warn("ignoring the data directories of the settings file, because --dir or the environment overrides them",
				"ignored", ignored, "used", s.config.Dirs)
		}
		return err
	})
	err = cli.Execute(ctx, cmd, args, io.Discard, os.LookupEnv)
	return dirs, err
}

func dirSet(dirs []string) (set []string) {
	for _, dir := range dirs {
		set = append(set, filepath.Clean(dir))
	}
	slices.Sort(set)
	return set
}

// checkAdded refuses a new directory that is probably a mistake: one that does not exist, or that
// lies inside another data directory or around one. listed has all that the settings name.
func checkAdded(dir string, listed []string) error {
	path, err := physicalPath(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("add directory %q: it does not exist; mount its disk, or create it", dir)
	} else if err != nil {
		return fmt.Errorf("add directory %q: %w", dir, err)
	}
	for _, other := range listed {
		if at, err := physicalPath(other); err == nil && strings.HasPrefix(at, path+"/") {
			return fmt.Errorf("add directory %q: it contains the data directory %q", dir, other)
		}
	}
	for path != "/" {
		path = filepath.Dir(path)
		if formatted, _ := chunk.IsFormatted(path); formatted { // one that cannot be read is not ours
			return fmt.Errorf("add directory %q: it lies inside the data directory %q", dir, path)
		}
	}
	return nil
}

func physicalPath(dir string) (string, error) {
	path, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(path)
}
