package workload

import (
	"context"
	"errors"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/testsize"
)

var tiny = Config{Duration: 5 * time.Millisecond, Size: MinSize}

func nothing() error { return nil }

func TestSelect(t *testing.T) {
	for only, want := range map[string]int{
		"": 52, "seq": 4, "seq,": 4, "seq, seq_read,rm": 5, "shared": 14, "scaling": 6, "direct-write": 3, "seq,absent": 0,
	} {
		list, err := Select(All(tiny), only)
		if len(list) != want || (err != nil) != (want == 0) {
			t.Errorf("%q: %d workloads, want %d; error %v", only, len(list), want, err)
		}
	}
}

func TestSpaceCountsSharedFilesOnce(t *testing.T) {
	list, _ := Select(All(tiny), "seq,rand")
	if got := Space(list); got != 3*tiny.Size {
		t.Errorf("got %d, want %d", got, 3*tiny.Size)
	}
}

func TestEachWorkloadRunsAlone(t *testing.T) {
	runEachAlone(t, append(All(tiny), EverydayWorkloads(tiny)...))
}

func TestEachTreeAndDatabaseRunsAlone(t *testing.T) {
	testsize.Long(t)
	runEachAlone(t, append(TreeWorkloads(tiny), DatabaseWorkloads(tiny)...))
}

func runEachAlone(t *testing.T, list []*Workload) {
	for _, w := range list {
		// Starting fio is slow, so it runs one section with each kind of report.
		if w.program == "fio" && w.Name != "seq_read_4j_cold" && w.Name != "fsync_write_4k" {
			continue
		}
		t.Run(w.Name, func(t *testing.T) {
			t.Parallel()
			if err := CheckPrograms([]*Workload{w}); err != nil {
				t.Skip(err)
			}
			result, err := w.Measure(t.Context(), slices.Repeat([]string{t.TempDir()}, w.Mounts), nothing)
			if err != nil || result.Value <= 0 {
				t.Fatalf("%+v, %v", result, err)
			}
			if w.In(Data) && (result.P50 <= 0 || result.P99 < result.P50) {
				t.Errorf("latency: %+v", result)
			}
			if w.In(Scaling) && (result.SlowestShare <= 0 || result.SlowestShare > 1/float64(w.Mounts)) {
				t.Errorf("share: %+v", result)
			}
		})
	}
}

// The second "mount" is another directory, so it never sees what the first writes.
func TestSharedWorkloadsDetectStaleData(t *testing.T) {
	list, _ := Select(All(Config{Size: MinSize}), Shared) // without a duration, loops end in fake time
	for _, w := range list {
		if w.Name == "locked_counter" { // needs a second turn
			continue
		}
		t.Run(w.Name, func(t *testing.T) {
			dirs := []string{t.TempDir(), t.TempDir()}
			stale := dirs[1] + "/" + w.Name
			err := errors.Join(os.MkdirAll(stale+"/d0", 0o755), create(stale+sharedFile, nil))
			for i := range filesPerDir {
				err = errors.Join(err, create(treeFile(stale, i), block(i+1)))
			}
			if err != nil {
				t.Fatal(err)
			}
			synctest.Test(t, func(t *testing.T) {
				if result, err := w.Measure(t.Context(), dirs, nothing); !errors.Is(err, ErrStale) || result != (Result{}) {
					t.Errorf("%+v, %v", result, err)
				}
			})
		})
	}
}

// Each input is damaged between its preparation and the measurement.
func TestEverydayWorkloadsDetectStaleData(t *testing.T) {
	for name, spoil := range map[string]func(dir string) error{
		"dataset_first": func(dir string) error { return os.WriteFile(samplePath(dir+"/dataset", 1), block(1), 0) },
		"model_first":   func(dir string) error { return os.Truncate(dir+"/model"+modelFile, modelPiece/2) },
	} {
		list, _ := Select(EverydayWorkloads(tiny), name)
		dir := t.TempDir()
		if result, err := list[0].Measure(t.Context(), []string{dir, dir}, func() error { return spoil(dir) }); !errors.Is(err, ErrStale) {
			t.Errorf("%s: %+v, %v", name, result, err)
		}
	}
}

func TestLockedCounterDetectsStaleData(t *testing.T) {
	dirs := []string{t.TempDir(), t.TempDir()}
	if err := create(dirs[1]+sharedFile, stamp(make([]byte, 12), 0)); err != nil {
		t.Fatal(err)
	}
	if _, err := (Config{Duration: time.Minute}).lockedCounter(t.Context(), dirs); !errors.Is(err, ErrStale) {
		t.Error(err)
	}
}

func TestLogReaderDetectsAnOverwrittenRecord(t *testing.T) {
	dir := t.TempDir()
	record := func(mount, i int) []byte { return stamp(make([]byte, recordSize), i*ManyMounts+mount) }
	if err := create(dir+sharedFile, slices.Concat(record(0, 0), record(1, 1), record(0, 1))); err != nil {
		t.Fatal(err)
	}
	err := withFile(dir+sharedFile, os.O_RDONLY, func(f *os.File) error { return newLogReader(f).catchUp() })
	if !errors.Is(err, ErrStale) {
		t.Error(err)
	}
}

func TestCancellationGivesNoFigure(t *testing.T) {
	list, _ := Select(All(Config{Duration: time.Hour, Size: MinSize}), "append_both")
	ctx, cancel := context.WithCancel(t.Context())
	dir := t.TempDir()
	result, err := list[0].Measure(ctx, []string{dir, dir}, func() error { cancel(); return nil })
	if !errors.Is(err, context.Canceled) || result != (Result{}) {
		t.Errorf("%+v, %v", result, err)
	}
}
