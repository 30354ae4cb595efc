package bench

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

var (
	watchingBase   = flag.String("watching.base", "", "a distrifs-mount from before 'top' and 'trace' to compare with")
	watchingRounds = flag.Int("watching.rounds", 7, "rounds of each workload")
)

// BenchmarkWatching reports how much slower small calls are while 'distrifs top' is open, and, with
// -watching.base, how much the mount's records of waits cost while nobody is watching. The figures are
// medians over pairs of short turns, because the machine's speed drifts within a second.
func BenchmarkWatching(b *testing.B) {
	const period, turns = 20 * time.Millisecond, 15
	c := cluster.Start(b, cluster.Options{Memory: true, Plain: true})
	mounts := map[string]*cluster.Mount{"new": c.Mount("-o", "no-short-circuit,noidmap")} // the base has no ID mapping
	if *watchingBase != "" {
		m := c.NewMount("-o", "no-short-circuit")
		program := m.Install()
		expect.NoError(b, os.Remove(program), os.Symlink(*watchingBase, program))
		m.Launch()
		m.WaitReady()
		mounts["base"] = m
	}
	block, serial := make([]byte, 4096), 0
	workloads := []struct {
		name string
		call func(dir string, file *os.File) error
	}{
		{"lookup", func(dir string, _ *os.File) error { // the mount answers it without waiting
			serial++
			if err := unix.Access(dir+"/"+strconv.Itoa(serial), 0); err != unix.ENOENT {
				return fmt.Errorf("a missing file: %v", err)
			}
			return nil
		}},
		{"statfs", func(dir string, _ *os.File) error { return unix.Statfs(dir, new(unix.Statfs_t)) }},
		{"read", func(_ string, f *os.File) error {
			_, err := f.ReadAt(block, int64(serial%200)*5*4096)
			serial += 61
			return err
		}},
		{"write", func(_ string, f *os.File) error { _, err := f.WriteAt(block, 0); return err }},
		{"fsync", func(_ string, f *os.File) error {
			if _, err := f.WriteAt(block, 0); err != nil {
				return err
			}
			return f.Sync()
		}},
	}
	rates := map[[3]string][]float64{}
	files := map[string]*os.File{}
	order := slices.Sorted(maps.Keys(mounts))
	measure := func(mode string) {
		for _, w := range workloads {
			for range turns {
				slices.Reverse(order)
				for _, mount := range order {
					dir, calls, began := filepath.Join(mounts[mount].Path, mount), 0, time.Now()
					for ; time.Since(began) < period; calls++ {
						if err := w.call(dir, files[mount]); err != nil {
							b.Fatal(err)
						}
					}
					key := [3]string{mode, mount, w.name}
					rates[key] = append(rates[key], float64(calls)/time.Since(began).Seconds())
				}
			}
		}
	}
	c.Shell(mounts["new"].Path, "mkdir new base") // first, so that no mount's lease on the root is recalled
	for name, m := range mounts {
		c.Shell(m.Path, fmt.Sprintf("head -c 4M /dev/urandom >%s/file", name))
		f, err := os.OpenFile(filepath.Join(m.Path, name, "file"), os.O_RDWR|unix.O_DIRECT, 0)
		expect.NoError(b, err)
		defer f.Close()
		files[name] = f
	}
	for range *watchingRounds {
		measure("unwatched")
		top := c.Tool("top", "--by", "process", "--count", "0")
		expect.Printed(b, top, time.Minute, "operations/s")
		measure("top")
		top.Kill()
		time.Sleep(7 * time.Second) // the mounts count for some seconds more
	}
	for _, w := range workloads {
		slower := func(name string, rates, than []float64) {
			var losses []float64
			for i := range than {
				losses = append(losses, 100*(1-rates[i]/than[i]))
			}
			if slices.Sort(losses); len(losses) > 0 {
				b.ReportMetric(losses[len(losses)/2], w.name+"-"+name+"-%slower")
			}
		}
		of := func(mode, mount string) []float64 { return rates[[3]string{mode, mount, w.name}] }
		slower("unwatched-than-base", of("unwatched", "new"), of("unwatched", "base"))
		slower("top-than-base", of("top", "new"), of("top", "base"))
		slower("top-than-unwatched", of("top", "new"), of("unwatched", "new"))
	}
}
