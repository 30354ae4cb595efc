package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
)

const (
	cgroupVariable = "BENCH_PEERS_CGROUP" // passes the control group to the inner process
	scalingRow     = "scaling"
)

var (
	hardDisk = throttle{requests: 150, bytes: 150 * mib}
	// narrowDisk is so slow that two cores can keep twelve of them busy.
	narrowDisk = throttle{bytes: 8 * mib}
)

// diskOptions are those of `make bench-disks`.
type diskOptions struct {
	options
	rows      []string
	throttles []string
	dir       string
	group     cgroup
}

func parseDiskOptions(args []string, output io.Writer) (*diskOptions, error) {
	o := &diskOptions{}
	flags := flag.NewFlagSet("bench-disks", flag.ContinueOnError)
	flags.SetOutput(output)
	choice := func(name, what string, chosen *[]string, all ...string) {
		*chosen = all
		flags.Func(name, "comma-separated `list` of "+what+" (default "+strings.Join(all, ",")+")", func(value string) error {
			*chosen = strings.Split(value, ",")
			for i, word := range *chosen {
				if !slices.Contains(all, word) || slices.Index(*chosen, word) < i {
					return fmt.Errorf("%q is unknown or named twice", word)
				}
			}
			return nil
		})
	}
	var rows, names []string
	for _, row := range diskRows {
		rows = append(rows, row.name)
	}
	choice("only", "rows", &o.rows, append(rows, scalingRow)...)
	choice("systems", "systems", &names, reference, "moosefs", local)
	choice("throttle", "settings of the throttle", &o.throttles, "off", "on")
	flags.StringVar(&o.diskType, "fs", "xfs", "`filesystem` of the disks: xfs or ext4")
	flags.StringVar(&o.store, "store", "/dev/shm", "`directory` for the disks' images")
	flags.StringVar(&o.bin, "bin", "bin", "`directory` of the DistriFS programs")
	flags.IntVar(&o.rounds, "rounds", 3, "number of rounds of "+scalingRow+"; its table has medians")
	err := flags.Parse(args)
	switch {
	case err != nil:
		return nil, err
	case flags.NArg() > 0:
		return nil, fmt.Errorf("unexpected argument %q", flags.Arg(0))
	case mkfsOptions[o.diskType] == nil:
		return nil, errors.New("-fs must be xfs or ext4")
	case o.rounds < 1:
		return nil, errors.New("-rounds must be positive")
	}
	o.systems, err = selectSystems(strings.Join(names, ","), o.store, nil)
	return o, err
}

// benchDisks counts what operations cost the servers' disks, and prints the tables.
func benchDisks(ctx context.Context, args []string) error {
	o, err := parseDiskOptions(args, os.Stderr)
	if err != nil {
		return err
	}
	if !inSandbox() {
		group, err := newCgroup()
		if err != nil {
			return fmt.Errorf("the throttle needs root and a control group: %w", err)
		}
		defer os.Remove(string(group))
		return runInSandbox(ctx, o.store, cgroupVariable+"="+string(group))
	}
	if o.dir, err = enterSandbox(o.paths()); err != nil {
		return err
	}
	o.group = cgroup(os.Getenv(cgroupVariable))
	if err := o.group.set("cgroup.procs", "0"); err != nil {
		return err
	}
	err = o.printCounts(ctx)
	if slices.Contains(o.rows, scalingRow) && slices.Contains(namesOf(o.systems), reference) {
		err = errors.Join(err, o.printScaling(ctx))
	}
	return err
}

// printCounts measures the columns of a row at the same time, because they mostly wait.
func (o *diskOptions) printCounts(ctx context.Context) (err error) {
	head := tableHead(1, append([]string{"Throttle " + strings.Join(o.throttles, "; ")}, namesOf(o.systems)...)...)
	for _, row := range diskRows {
		if !slices.Contains(o.rows, row.name) || ctx.Err() != nil {
			continue
		}
		n := len(o.throttles)
		figures, errs := make([][]float64, n*len(o.systems)), make([]error, n*len(o.systems))
		var running sync.WaitGroup
		for i := range figures {
			var limit throttle
			if o.throttles[i%n] == "on" {
				limit = hardDisk
			} else if row.timed {
				continue
			}
			running.Go(func() { figures[i], errs[i] = o.measure(ctx, *o.systems[i/n], copies, limit, row) })
		}
		running.Wait()
		fmt.Print(head, row.markdown(figures, n))
		head, err = "", errors.Join(err, errors.Join(errs...))
	}
	return errors.Join(err, ctx.Err())
}

// markdown puts the figures of n runs in each cell.
func (row diskRow) markdown(runs [][]float64, n int) (table string) {
	for line, title := range row.titles {
		cells := []string{title}
		for cell := range slices.Chunk(runs, n) {
			texts := slices.Repeat([]string{"–"}, n)
			for i, figures := range cell {
				if figures != nil {
					texts[i] = fmt.Sprintf("%.2f", figures[line])
				}
			}
			cells = append(cells, strings.Join(texts, "; "))
		}
		table += tableRow(cells...)
	}
	return table
}

func (o *diskOptions) printScaling(ctx context.Context) error {
	sizes := []int{3, 6, 12}
	writes, reads := map[int][]float64{}, map[int][]float64{}
	for round := range o.rounds {
		for i := range sizes {
			n := sizes[(round+i)%len(sizes)]
			figures, err := o.measure(ctx, *distrifs(reference, 1, false), n, narrowDisk, diskRow{name: scalingRow, run: manyStreams})
			if err != nil {
				return err
			}
			fmt.Fprintf(os.Stderr, "round %d, %d servers: %.1f MiB/s\n", round+1, n, figures)
			writes[n], reads[n] = append(writes[n], figures[0]), append(reads[n], figures[1])
		}
	}
	fmt.Print("\n", tableHead(0, "Servers", "Write, MiB/s", "Growth", "Cold read, MiB/s", "Growth"))
	for _, n := range sizes {
		cells := []string{fmt.Sprint(n)}
		for _, speeds := range []map[int][]float64{writes, reads} {
			speed := median(speeds[n])
			cells = append(cells, fmt.Sprintf("%.1f", speed), fmt.Sprintf("%.2f", speed/median(speeds[sizes[0]])))
		}
		fmt.Print(tableRow(cells...))
	}
	return nil
}

// measure runs a row on a new system with new disks.
func (o *diskOptions) measure(ctx context.Context, s system, servers int, limit throttle, row diskRow) (figures []float64, err error) {
	if limit != (throttle{}) {
		s.name += "-throttled"
	}
	settings := o.options
	settings.servers = servers
	if s.local {
		s.external, settings.servers = nil, 1
	}
	l, err := startLab(ctx, &s, &settings, filepath.Join(o.dir, s.name))
	if err == nil {
		d := &diskLab{lab: l, group: o.group, limit: limit}
		figures = row.run(d)
		err = errors.Join(d.err, d.setThrottle(throttle{})) // a limit would outlast the mount
	}
	if err = errors.Join(err, l.stop()); err != nil {
		return nil, fmt.Errorf("%s on %s: %w", row.name, s.name, err)
	}
	return figures, nil
}
