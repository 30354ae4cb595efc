//go:build linux

package setup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"unicode"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/mounts"
)

const fstabFile = "/etc/fstab"

type fstabEntry struct{ source, dir, kind, options string }

func (e fstabEntry) isDistriFS() bool { return strings.TrimPrefix(e.kind, "fuse.") == "distrifs" }

func (e fstabEntry) masters() string {
	list, _, _ := strings.Cut(e.source, ":/")
	return list
}

type fstab []fstabEntry

func readFstab(file string) (table fstab, err error) {
	text, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return parseFstab(string(text)), nil
}

func parseFstab(text string) (table fstab) {
	for _, line := range mounts.ParseFstab(text) {
		table = append(table, fstabEntry{line.Source, filepath.Clean(line.Path), line.Type, line.Options})
	}
	return table
}

// at returns the entry for any of a directory's names, or nil.
func (t fstab) at(names ...string) *fstabEntry {
	if i := slices.IndexFunc(t, func(e fstabEntry) bool { return slices.Contains(names, e.dir) }); i >= 0 {
		return &t[i]
	}
	return nil
}

// masters returns those of the first DistriFS entry, or "".
func (t fstab) masters() string {
	if i := slices.IndexFunc(t, fstabEntry.isDistriFS); i >= 0 {
		return t[i].masters()
	}
	return ""
}

// realPath resolves the symlinks in the part of a path that exists.
func realPath(path string) (string, error) {
	if path == "" {
		return "", errors.New("the name of a directory is empty")
	}
	path, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	for head, tail := path, ""; head != "/"; head, tail = filepath.Dir(head), filepath.Join(filepath.Base(head), tail) {
		if resolved, err := filepath.EvalSymlinks(head); err == nil {
			path = filepath.Join(resolved, tail)
			break
		}
	}
	return path, nil
}

// diskPath is realPath for a data directory. It refuses what a settings file would read as syntax.
func diskPath(given string) (string, error) {
	path, err := realPath(given)
	if err != nil {
		return "", err
	}
	if _, ok := cli.QuotePath(path); !ok || strings.ContainsFunc(path, unicode.IsControl) {
		return "", fmt.Errorf("%q: a settings file cannot hold this path; expected one directory, without control characters, "+
			"and with no name that ends in a space, a comma or a semicolon", path)
	}
	return path, nil
}

func within(path, dir string) bool {
	return strings.HasPrefix(path+"/", strings.TrimSuffix(dir, "/")+"/")
}

// addLines adds a step that appends to a text file.
func (p *plan) addLines(file string, lines ...string) error {
	if len(lines) == 0 {
		return nil
	}
	if err := unix.Access(file, unix.W_OK); err != nil && err != unix.ENOENT {
		return fmt.Errorf("cannot write to %s: %w", file, err)
	}
	if text, _ := os.ReadFile(file); bytes.IndexByte(text, 0) >= 0 {
		return fmt.Errorf("cannot add lines to %s; save it as UTF-8", file)
	}
	p.add("add to "+file+": "+strings.Join(lines, " "), func(context.Context) error { return appendLines(file, lines) })
	return nil
}

// appendLines writes in place, which keeps the file's owner, labels and links.
func appendLines(file string, lines []string) error {
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	defer f.Close()
	old, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	text := strings.Join(lines, "\n") + "\n"
	if len(old) > 0 && old[len(old)-1] != '\n' {
		text = "\n" + text
	}
	if _, err := f.WriteString(text); err != nil { // half a line would count as an operator's setting
		return errors.Join(err, f.Truncate(int64(len(old))))
	}
	return f.Sync()
}

// removeLines adds a step that deletes the matching lines of a text file, if it has any.
func (p *plan) removeLines(file string, match func(line string) bool) error {
	text, err := os.ReadFile(file)
	found := slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool { return !match(line) })
	if err != nil || len(found) == 0 {
		return ignoreAbsent(err)
	}
	p.add("remove from "+file+": "+strings.Join(found, " "), func(context.Context) error {
		return editFile(file, func(text string) string {
			return strings.Join(slices.DeleteFunc(strings.SplitAfter(text, "\n"), match), "")
		})
	})
	return nil
}

// editFile replaces a file's text atomically, and keeps its owner, its mode and the symlinks to it.
func editFile(file string, edit func(string) string) error {
	file, err := filepath.EvalSymlinks(file)
	if err != nil {
		return err
	}
	var stat syscall.Stat_t
	text, err := os.ReadFile(file)
	if err = errors.Join(err, syscall.Stat(file, &stat)); err != nil {
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(file), ".distrifs-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	_, err = f.WriteString(edit(string(text)))
	if err = errors.Join(err, f.Chown(int(stat.Uid), int(stat.Gid)), f.Chmod(fs.FileMode(stat.Mode).Perm()), f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), file); err != nil {
		return err
	}
	return disk.OS.SyncDir(filepath.Dir(file))
}
