package power

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Each program has the directory of its name. These work before every cut.
var everydayPrograms = map[string]program{
	"git":       {commit, checkRepository},
	"sqlite":    {transact, checkDatabases},
	"sed":       {edit, checkEdited},
	"rsync":     {copyOver, checkCopies},
	"saved":     {save, checkSaved},
	"log":       {appendRecord, checkLog},
	"new":       {create, checkCreated},
	"image":     {overwrite, checkImage},
	"snapshots": {snapshot, checkSnapshots},
}

// These work when an aim needs them.
var aimedPrograms = map[string]program{
	"journals": {appendToJournal, checkJournals},
	"batch":    {create, checkCreated},
	"archive":  {archive, checkArchive},
	"clones":   {appendAndCopy, checkLog},
}

// git has its default settings, and so does not sync loose objects or references. It relies on data
// being durable before names.
func git(args ...string) (string, error) {
	return run("env", append([]string{"GIT_CONFIG_GLOBAL=" + os.DevNull, "GIT_CONFIG_NOSYSTEM=1", "git",
		"-c", "user.name=power", "-c", "user.email=power@example.com", "-c", "gc.auto=0", "-c", "maintenance.auto=false"}, args...)...)
}

func commit(o *order, n int) error {
	name := fmt.Sprint("file-", n%3)
	if err := os.WriteFile(name, content(n, 100+n%7*3000), 0o644); err != nil {
		return err
	}
	commands := [][]string{{"add", name}, {"commit", "--quiet", "--message", fmt.Sprint(n)}}
	if n%10 == 0 {
		commands = append(commands, []string{"repack", "-adq"})
	}
	for _, args := range commands {
		if _, err := git(args...); err != nil {
			return err
		}
	}
	if !o.sometimes() {
		return nil
	}
	if err := syncPath(".git"); err != nil {
		return err
	}
	o.note("HEAD", n)
	return nil
}

func checkRepository(o *order) error {
	if o.isNew() {
		_, err := git("init", "--quiet", "--template=", "--initial-branch=main")
		if err == nil {
			_, err = git("commit", "--quiet", "--allow-empty", "--message", "0")
		}
		return err
	}
	if err := removeAll(".git/*.lock", ".git/refs/heads/*.lock", ".git/objects/*/tmp_*", ".git/objects/pack/.tmp-*"); err != nil {
		return err
	}
	if _, err := git("fsck", "--full", "--strict"); err != nil {
		return err
	}
	log, err := git("log", "--format=%s")
	if err != nil {
		return err
	}
	subjects := strings.Fields(log)
	if !slices.Contains(subjects, fmt.Sprint(o.Ledger["HEAD"])) {
		return fmt.Errorf("the acknowledged commit is not among %v", subjects)
	}
	head, err := strconv.Atoi(subjects[0])
	return errors.Join(err, o.saw("HEAD", head))
}

// Each database is named after its journal mode.
var databases = []string{"wal", "delete"}

func sqlite(database, statements string) (string, error) {
	return run("sqlite3", "-batch", "-bail", "-init", os.DevNull, database, "pragma synchronous = extra; "+statements)
}

// transact keeps the sum of all steps in a second table, so that a part of a transaction shows.
func transact(o *order, n int) error {
	database := databases[n%len(databases)]
	_, err := sqlite(database, fmt.Sprintf(`begin; insert into steps values(%[1]d); update total set sum = sum + %[1]d;
		replace into blobs values(%[1]d %% 61, randomblob(%d)); commit`, n, o.random.IntN(60000)))
	if err == nil {
		o.note(database, n)
	}
	return err
}

func checkDatabases(o *order) error {
	for _, database := range databases {
		if o.isNew() {
			if _, err := sqlite(database, "pragma journal_mode = "+database+`; create table steps(n integer primary key);
				create table total(sum); create table blobs(k integer primary key, v); insert into steps values(0); insert into total values(0)`); err != nil {
				return err
			}
		}
		out, err := sqlite(database, fmt.Sprintf(`pragma integrity_check;
			select sum(n) - (select sum from total), sum(n = %d), max(n) from steps`, o.Ledger[database]))
		if err != nil {
			return err
		}
		var last int
		if _, err := fmt.Sscanf(out, "ok\n0|1|%d", &last); err != nil {
			return fmt.Errorf("%s is damaged, or lacks a commit: %q", database, out)
		}
		if err := o.saw(database, last); err != nil {
			return err
		}
	}
	return nil
}

// sed and rsync replace these files in turn, and never sync them.
var replaced = []string{"a", "b", "c", "d", "e"}

// replace runs a command for the step's file. A sync of the directory then acknowledges the rename.
func replace(o *order, n int, command ...string) error {
	name := replaced[n%len(replaced)]
	if _, err := run(command[0], append(command[1:], name)...); err != nil || !o.sometimes() {
		return err
	}
	if err := syncPath("."); err != nil {
		return err
	}
	o.note(name, n)
	return nil
}

func checkReplaced(o *order, temporary string, size func(file, version int) int) error {
	for i, name := range replaced {
		if o.isNew() {
			if err := errors.Join(os.WriteFile(name, content(0, size(i, 0)), 0o644), syncPath(name)); err != nil {
				return err
			}
		}
		got, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		version, err := versionOf(got, func(version int) int { return size(i, version) })
		if err != nil {
			return fmt.Errorf("%s is neither old nor new: %w", name, err)
		}
		if err := o.saw(name, version); err != nil {
			return err
		}
	}
	return removeAll(temporary)
}

func edit(o *order, n int) error {
	return replace(o, n, "sed", "-i", fmt.Sprintf("s/^version [0-9]*/version %08d/", n))
}

func checkEdited(o *order) error {
	return checkReplaced(o, "sed*", func(file, _ int) int { return lineBytes << (2 * file) })
}

// sizeOf is sometimes more than a chunk, which can be erasure-coded.
func sizeOf(version int) int {
	return []int{20, 3000, 70_000, 5000, 300_000, 100, 1<<20 + 9000}[version%7] + version%1000
}

func copyOver(o *order, n int) error {
	source := filepath.Join(o.Scratch, "source")
	if err := os.WriteFile(source, content(n, sizeOf(n)), 0o644); err != nil {
		return err
	}
	return replace(o, n, "rsync", "--archive", "--ignore-times", source)
}

func checkCopies(o *order) error {
	return checkReplaced(o, ".?.??????", func(_, version int) int { return sizeOf(version) })
}

// save rewrites a file in place, as a shell's redirection does.
func save(o *order, n int) error {
	name := replaced[n%len(replaced)]
	if err := os.WriteFile(name, content(n, sizeOf(n)), 0o644); err != nil || !o.sometimes() {
		return err
	}
	if err := syncPath(name); err != nil {
		return err
	}
	o.note(name, n)
	return nil
}

func checkSaved(o *order) error {
	return checkReplaced(o, "", func(_, version int) int { return sizeOf(version) })
}

// archiveSize is enough to be erasure-coded, except for the files of the set-up.
func archiveSize(version int) int {
	if version == 0 {
		return lineBytes
	}
	return 1 << 20
}

// archive replaces a file and syncs, so that it is converted soon after.
func archive(o *order, n int) error {
	name := replaced[n%len(replaced)]
	if err := os.WriteFile("next", content(n, archiveSize(n)), 0o644); err != nil {
		return err
	}
	if err := errors.Join(os.Rename("next", name), syncPath(".")); err != nil {
		return err
	}
	o.note(name, n)
	return nil
}

func checkArchive(o *order) error {
	return checkReplaced(o, "next", func(_, version int) int { return archiveSize(version) })
}

// create writes a file that is named after the step. The ledger has its acknowledged bytes.
func create(o *order, n int) error {
	name := fmt.Sprint(n)
	if err := os.WriteFile(name, content(n, sizeOf(n)), 0o644); err != nil || !o.sometimes() {
		return err
	}
	if err := syncPath(name); err != nil {
		return err
	}
	o.note(name, sizeOf(n))
	return nil
}

// checkCreated keeps each file through two cuts.
func checkCreated(o *order) error {
	for n := o.Ledger["removed"] + 1; n <= o.Ledger[begun]; n++ {
		name := fmt.Sprint(n)
		got, err := os.ReadFile(name)
		if errors.Is(err, fs.ErrNotExist) && o.Ledger[name] == 0 {
			continue
		} else if err != nil {
			return err
		}
		if err := requirePrefix(got, content(n, sizeOf(n)), o.Ledger[name]); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if n > o.Ledger["checked"] {
			o.note(name, len(got))
		} else if err := os.Remove(name); err != nil {
			return err
		}
	}
	o.note("removed", o.Ledger["checked"])
	o.note("checked", o.Ledger[begun])
	return nil
}

// The image is overwritten in place, while it is erasure-coded and in the disk cache.
const (
	imageBytes  = 2 << 20
	sectors     = 8 // that are written, spread over the image
	sectorBytes = 512
)

func overwrite(o *order, n int) error {
	f, err := os.OpenFile("image", os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	sector := o.random.IntN(sectors)
	if _, err := f.WriteAt(content(n, sectorBytes), int64(sector*imageBytes/sectors)); err != nil {
		return err
	}
	if o.sometimes() {
		if err := f.Sync(); err != nil {
			return err
		}
		o.note(fmt.Sprint("sector-", sector), n)
	}
	return f.Close()
}

func checkImage(o *order) error {
	blank := content(0, imageBytes/sectors)
	if o.isNew() {
		if err := errors.Join(os.WriteFile("image", slices.Repeat(blank, sectors), 0o644), syncPath("image")); err != nil {
			return err
		}
	}
	got, err := os.ReadFile("image")
	if err != nil || len(got) != imageBytes {
		return errors.Join(err, fmt.Errorf("the image has %d bytes", len(got)))
	}
	for sector := range sectors {
		name, part := fmt.Sprint("sector-", sector), got[sector*len(blank):][:len(blank)]
		version, err := versionOf(part[:sectorBytes], func(int) int { return sectorBytes })
		if err = errors.Join(err, requirePrefix(part[sectorBytes:], blank[sectorBytes:], 0)); err != nil {
			return fmt.Errorf("%s and the bytes after it: %w", name, err)
		}
		if err := o.saw(name, version); err != nil {
			return err
		}
	}
	return nil
}

func (o *order) tool(args ...string) error {
	_, err := run(o.Tool[0], append(slices.Clone(o.Tool[1:]), args...)...)
	return err
}

// snapshot is rare, because it saves the other programs' data. Its own file is not synced before.
func snapshot(o *order, n int) error {
	if o.random.IntN(12) != 0 {
		return nil
	}
	if err := os.WriteFile("file", content(n, sizeOf(n)), 0o644); err != nil {
		return err
	}
	if err := o.tool("snapshot", "create", ":/", fmt.Sprint("step-", n)); err != nil {
		return err
	}
	o.note("snapshot", n)
	return nil
}

// checkSnapshots keeps the last one that was acknowledged.
func checkSnapshots(o *order) error {
	n := o.Ledger["snapshot"]
	last := fmt.Sprint("step-", n)
	if n != 0 {
		got, err := os.ReadFile("../.snapshots/" + last + "/snapshots/file")
		if err == nil {
			err = requirePrefix(got, content(n, sizeOf(n)), sizeOf(n))
		}
		if err != nil {
			return fmt.Errorf("snapshot %s: %w", last, err)
		}
	}
	entries, err := os.ReadDir("../.snapshots")
	if errors.Is(err, fs.ErrNotExist) { // there are none
		return nil
	}
	for _, entry := range entries {
		if entry.Name() != last {
			err = errors.Join(err, o.tool("snapshot", "delete", ":/", entry.Name()))
		}
	}
	return err
}
