package power

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
)

// A ledger is what a program has been told. Its jobs print each change as a line "KEY VALUE".
type ledger map[string]int

// The keys that all programs have. Steps are numbered from 1, across all cuts.
const (
	begun    = "begun"
	finished = "finished"
)

func (l ledger) read(output string) error {
	for line := range strings.Lines(output) {
		var key string
		var value int
		if _, err := fmt.Sscanf(line, "%s %d\n", &key, &value); err != nil {
			return fmt.Errorf("it failed before the cut:\n%s", output[strings.Index(output, line):])
		}
		l[key] = value
	}
	return nil
}

// An order is the argument of a job. The job runs in Dir.
type order struct {
	Program string
	Dir     string
	Scratch string   // a directory outside the site
	Tool    []string // runs distrifs
	Ledger  ledger
	Seed    uint64
	Steps   int
	Pause   time.Duration // the longest after a step

	random *rand.Rand
}

// A program makes steps until the cut. After it, check compares the files with the ledger, records
// what it has seen, and cleans up as the program's user would. Before the first step, it sets up.
type program struct {
	step  func(o *order, n int) error
	check func(o *order) error
}

func programNames() []string {
	return slices.Concat(slices.Sorted(maps.Keys(everydayPrograms)), slices.Sorted(maps.Keys(aimedPrograms)))
}

func init() {
	cluster.Register("read", func(args []string) error { return readTree(args[0]) })
	register("check", func(o *order, p program) error {
		if err := p.check(o); err != nil {
			return err
		}
		return syncPath(".")
	})
	register("work", func(o *order, p program) error {
		for range o.Steps {
			n := o.Ledger[begun] + 1
			o.note(begun, n)
			if err := p.step(o, n); err != nil {
				return fmt.Errorf("failed in step %d: %w", n, err)
			}
			o.note(finished, n)
			time.Sleep(time.Duration(o.random.Int64N(int64(o.Pause) + 1)))
		}
		return nil
	})
}

func register(name string, run func(*order, program) error) {
	cluster.Register(name, func(args []string) error {
		o := &order{}
		if err := json.Unmarshal([]byte(args[0]), o); err != nil {
			return err
		}
		o.random = rand.New(rand.NewPCG(o.Seed, uint64(crc32.ChecksumIEEE([]byte(o.Program)))))
		if err := errors.Join(os.MkdirAll(o.Scratch, 0o755), os.Chdir(o.Dir)); err != nil {
			return err
		}
		p, ok := everydayPrograms[o.Program]
		if !ok {
			p = aimedPrograms[o.Program]
		}
		return run(o, p)
	})
}

func (o *order) note(key string, value int) {
	o.Ledger[key] = value
	fmt.Println(key, value)
}

func (o *order) isNew() bool { return o.Ledger[begun] == 0 }

// sometimes chooses the steps that sync.
func (o *order) sometimes() bool { return o.random.IntN(4) == 0 }

// saw requires a value between the acknowledged one and the last one begun. It may never go back.
func (o *order) saw(key string, value int) error {
	if value < o.Ledger[key] || value > o.Ledger[begun] {
		return fmt.Errorf("%s is at %d, but %d was acknowledged and %d begun", key, value, o.Ledger[key], o.Ledger[begun])
	}
	o.note(key, value)
	return nil
}

func run(program string, args ...string) (string, error) {
	cmd := exec.Command(program, args...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s %q: %w: %s%s", program, args, err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), err
}

func syncPath(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

func removeAll(patterns ...string) (err error) {
	for _, pattern := range patterns {
		paths, _ := filepath.Glob(pattern) // the patterns are valid
		for _, path := range paths {
			err = errors.Join(err, os.Remove(path))
		}
	}
	return err
}

// readTree reads every file of a mount. The mirror removes some meanwhile, and reuses their names.
func readTree(root string) error {
	for _, dir := range []string{"", ".snapshots", "rsync/.snapshots", "mirror/.snapshots"} {
		err := filepath.WalkDir(filepath.Join(root, dir), func(path string, entry fs.DirEntry, err error) error {
			changes := dir != "" || strings.HasPrefix(path, root+"/mirror")
			var file fs.FileInfo
			if err == nil && entry.Type().IsRegular() {
				if file, err = entry.Info(); err == nil {
					err = readFile(path)
				} else if changes && errors.Is(err, fs.ErrNotExist) {
					return nil
				}
			}
			if err != nil && changes && isGone(path, file) {
				return nil
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// isGone reports whether path names nothing now, or another file than was, which may be nil.
func isGone(path string, was fs.FileInfo) bool {
	is, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist) || err == nil && was != nil && !os.SameFile(was, is)
}

func readFile(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, f)
	return errors.Join(err, f.Close())
}

const lineBytes = 128

// content is size bytes of lines that give a version and their own number. It has no zeros.
func content(version, size int) []byte {
	text := bytes.Repeat([]byte(strings.Repeat(".", lineBytes-1)+"\n"), size/lineBytes+1)
	for at := 0; at < size; at += lineBytes {
		copy(text[at:], fmt.Sprintf("version %08d line %d ", version, at/lineBytes))
	}
	return text[:size]
}

// versionOf requires the whole content of one version.
func versionOf(got []byte, size func(version int) int) (version int, err error) {
	if _, err := fmt.Sscanf(string(got[:min(len(got), 16)]), "version %d", &version); err != nil {
		return 0, fmt.Errorf("its %d bytes begin with %.16q", len(got), got)
	}
	if want := content(version, size(version)); !bytes.Equal(got, want) {
		return 0, fmt.Errorf("version %d: %w", version, difference(got, want))
	}
	return version, nil
}

// requirePrefix accepts content that is short or whole.
func requirePrefix(got, whole []byte, acknowledged int) error {
	if len(got) < acknowledged || !bytes.HasPrefix(whole, got) {
		return fmt.Errorf("%d bytes were acknowledged: %w", acknowledged, difference(got, whole))
	}
	return nil
}

func difference(got, want []byte) error {
	same := 0
	for same < min(len(got), len(want)) && got[same] == want[same] {
		same++
	}
	return fmt.Errorf("it has %d bytes, of which %d are zeros; the first %d of %d are right, and then come %.16q",
		len(got), bytes.Count(got, []byte{0}), same, len(want), got[same:])
}
