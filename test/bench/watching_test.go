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
	watchingRounds = flag.Int("watching.rounds", 9, "rounds of each workload")
)

// BenchmarkWatching reports how much slower small calls are while 'distrifs top' is open, and, with
// -watching.base, how much the mount's records of waits cost while nobody is watching. The figures are
// medians over rounds in which the mounts take turns.
func BenchmarkWatching(b *testing.B) {
	const period = 500 * time.Millisecond
	c := cluster.Start(b, cluster.Options{Memory: true, Plain: true})
	mounts := map[string]*cluster.Mount{"idle": c.Mount("-o", "no-short-circuit")}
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
	rates := map[[2]string][]float64{}
	measure := func(mode, mount string) {
		dir := filepath.Join(mounts[mount].Path, mount)
		f, err := os.OpenFile(dir+"/file", os.O_RDWR|unix.O_DIRECT, 0)
		expect.NoError(b, err)
		defer f.Close()
		for _, w := range workloads {
			calls, began := 0, time.Now()
			for ; time.Since(began) < period; calls++ {
				if err := w.call(dir, f); err != nil {
					b.Fatal(err)
				}
			}
			key := [2]string{mode, w.name}
			rates[key] = append(rates[key], float64(calls)/time.Since(began).Seconds())
		}
	}
	for name, m := range mounts {
		c.Shell(m.Path, fmt.Sprintf("mkdir %s; head -c 4M /dev/urandom >%[1]s/file", name))
	}
	order := slices.Sorted(maps.Keys(mounts))
	for range *watchingRounds {
		measure("warm-up", "idle") // or the first mount would meet rested processors
		slices.Reverse(order)
		for _, name := range order {
			measure(name, name)
		}
		top := c.Tool("top", "--by", "process", "--count", "0")
		expect.Printed(b, top, time.Minute, "operations/s")
		measure("top", "idle")
		top.Kill()
		time.Sleep(7 * time.Second) // the mounts count for some seconds more
	}
	slower := func(workload, mode, than string) {
		var losses []float64
		for i, rate := range rates[[2]string{than, workload}] {
			losses = append(losses, 100*(1-rates[[2]string{mode, workload}][i]/rate))
		}
		if slices.Sort(losses); len(losses) > 0 {
			b.ReportMetric(losses[len(losses)/2], workload+"-"+mode+"-%slower")
		}
	}
	for _, w := range workloads {
		slower(w.name, "idle", "base")
		slower(w.name, "top", "idle")
	}
}
