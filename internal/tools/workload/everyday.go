package workload

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// EverydayWorkloads returns what people run all day on a shared filesystem. One mount writes each
// input and another uses it, so a "first" workload finds that mount's caches empty and an "again"
// workload finds them full. They are not part of All, because they need Python.
func EverydayWorkloads(c Config) []*Workload {
	samples, sources, pieces := c.scaled(12000), c.scaled(3000), int(c.ModelBytes()/modelPiece)
	model := input{"model", "", c.ModelBytes(), func(ctx context.Context, dir string) error {
		return saveModel(ctx, dir, pieces)
	}}
	save := input{"model_save", "", model.bytes, leaveEmpty}
	python := new(python)
	return slices.Concat(
		c.firstAndAgain(input{"python_import", "python3", 16 << 20, python.install}, python.start),
		c.firstAndAgain(input{"dataset", "", int64(samples) * sampleSize, func(ctx context.Context, dir string) error {
			return writeDataset(ctx, dir, samples)
		}}, func(ctx context.Context, dir string) error { return readDataset(ctx, dir, samples) }),
		c.firstAndAgain(input{"git_status", "git", 2 * int64(sources) * meanSourceFile, func(ctx context.Context, dir string) error {
			return commitSources(ctx, dir, sources)
		}}, gitStatus),
		[]*Workload{save.workload("", func(ctx context.Context, writer, _ string) (Result, error) {
			return elapsed(func() error { return model.write(ctx, writer) })
		})},
		c.firstAndAgain(model, func(_ context.Context, dir string) error { return loadModel(dir, pieces) }),
		[]*Workload{sqliteReader(c.scaled(80))})
}

// ModelBytes is the size of the large file.
func (c Config) ModelBytes() int64 { return int64(c.scaled(256)) * modelPiece }

// input is a directory that the first mount fills before the measurement.
type input struct {
	name, program string
	bytes         int64
	write         func(ctx context.Context, dir string) error
}

func leaveEmpty(context.Context, string) error { return nil }

// workload gives run the input's directory through the mount that wrote it, and through the other.
func (in input) workload(suffix string, run func(ctx context.Context, writer, reader string) (Result, error)) *Workload {
	return &Workload{
		Name: in.name + suffix, Unit: "s", Groups: []string{Everyday}, Mounts: 2,
		Bytes: in.bytes, files: in.name, program: in.program,
		prepare: func(ctx context.Context, root string) error {
			dir := filepath.Join(root, in.name)
			if exists(dir) {
				return nil
			}
			if err := os.Mkdir(dir, 0o755); err != nil {
				return err
			}
			return in.write(ctx, dir)
		},
		run: func(ctx context.Context, roots []string) (Result, error) {
			return run(ctx, filepath.Join(roots[0], in.name), filepath.Join(roots[len(roots)-1], in.name))
		},
	}
}

// workloadIn gives run the input's directory through the last of its mounts.
func (in input) workloadIn(group string, mounts int, run func(ctx context.Context, dir string) (Result, error)) *Workload {
	w := in.workload("", func(ctx context.Context, _, dir string) (Result, error) { return run(ctx, dir) })
	w.Groups, w.Mounts = []string{group}, mounts
	return w
}

// firstAndAgain times the first use of an input, and the median of three later ones. A person
// repeats a command after a pause, in which short-lived caches expire.
func (c Config) firstAndAgain(in input, use func(ctx context.Context, dir string) error) []*Workload {
	once := func(ctx context.Context, _, dir string) (Result, error) {
		return elapsed(func() error { return use(ctx, dir) })
	}
	again := func(ctx context.Context, _, dir string) (Result, error) {
		if err := use(ctx, dir); err != nil {
			return Result{}, err
		}
		seconds := make([]float64, 3)
		_, err := times(ctx, len(seconds), func(i int) error {
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-time.After(c.Duration):
			}
			result, err := once(ctx, "", dir)
			seconds[i] = result.Value
			return err
		})
		slices.Sort(seconds)
		return Result{Value: seconds[1]}, err
	}
	return []*Workload{in.workload("_first", once), in.workload("_again", again)}
}

func elapsed(run func() error) (Result, error) {
	start := time.Now()
	err := run()
	return Result{Value: time.Since(start).Seconds()}, err
}

const (
	sampleSize    = 50_000
	sampleClasses = 20
	sampleWorkers = 4
)

func samplePath(dir string, i int) string { return fmt.Sprintf("%s/%d/%d", dir, i%sampleClasses, i) }

// eachSample divides the samples among the workers, in random order.
func eachSample(ctx context.Context, dir string, samples int, use func(path string, content []byte) error) error {
	order := rand.Perm(samples)
	_, _, err := parallel(ctx, sampleWorkers, func(ctx context.Context, worker int) (int, error) {
		buf := make([]byte, sampleSize)
		mine := order[worker*samples/sampleWorkers : (worker+1)*samples/sampleWorkers]
		return times(ctx, len(mine), func(i int) error { return use(samplePath(dir, mine[i]), stamp(buf, mine[i])) })
	})
	return err
}

func writeDataset(ctx context.Context, dir string, samples int) error {
	for class := range sampleClasses {
		if err := os.Mkdir(filepath.Dir(samplePath(dir, class)), 0o755); err != nil {
			return err
		}
	}
	return eachSample(ctx, dir, samples, create)
}

// readDataset is an epoch of training.
func readDataset(ctx context.Context, dir string, samples int) error {
	return eachSample(ctx, dir, samples, verifyFile)
}

func commitSources(ctx context.Context, dir string, files int) error {
	archive, err := sourceArchive(files)
	if err != nil {
		return err
	}
	return shell(ctx, dir, "tar -xf - --no-same-owner; git init -q; git add -A; git commit -q -m import", archive)
}

func gitStatus(ctx context.Context, dir string) error {
	changes, err := execute(ctx, dir, nil, nil, "sh", "-ec", scriptPrelude+"git status --porcelain")
	if err == nil && len(changes) > 0 {
		return fmt.Errorf("%w: git finds changes in %s", ErrStale, dir)
	}
	return err
}

const (
	modelFile  = "/model"
	modelPiece = 4 << 20
)

// saveModel replaces a large file durably, as a training job saves its weights.
func saveModel(ctx context.Context, dir string, pieces int) error {
	piece := bytes.Repeat(noise, modelPiece/len(noise))
	err := withFile(dir+modelFile+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, func(f *os.File) error {
		_, err := times(ctx, pieces, func(i int) error {
			_, err := f.Write(stamp(piece, i))
			return err
		})
		if err != nil {
			return err
		}
		return f.Sync()
	})
	if err != nil {
		return err
	}
	return rename(dir+modelFile+".new", dir+modelFile)
}

// loadModel maps the file and touches every page.
func loadModel(dir string, pieces int) error {
	return withFile(dir+modelFile, os.O_RDONLY, func(f *os.File) (err error) {
		mapped, err := unix.Mmap(int(f.Fd()), 0, pieces*modelPiece, unix.PROT_READ, unix.MAP_SHARED)
		if err != nil {
			return &os.PathError{Op: "mmap", Path: f.Name(), Err: err}
		}
		defer unix.Munmap(mapped)
		// A page that cannot be read, or that is past the end of the file, raises SIGBUS.
		defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
		defer func() {
			if fault := recover(); fault != nil {
				err = fmt.Errorf("%w: %s: %v", ErrStale, f.Name(), fault)
			}
		}()
		for at := 0; at < len(mapped); at += blockSize {
			if stampOf(mapped[at:]) != at/modelPiece {
				return fmt.Errorf("%w: %s has the wrong content at offset %d", ErrStale, f.Name(), at)
			}
		}
		return nil
	})
}
