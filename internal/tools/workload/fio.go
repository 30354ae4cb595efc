package workload

import (
	"bytes"
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"path/filepath"
)

var (
	//go:embed fio/sequential.fio
	sequentialJobs []byte
	//go:embed fio/small.fio
	smallJobs []byte
)

type fioLatency struct {
	Percentile map[string]float64 // nanoseconds
}

type fioDirection struct {
	Bytes   float64    `json:"io_bytes"`
	IOs     float64    `json:"total_ios"`
	Runtime float64    // milliseconds, including a final fsync
	Latency fioLatency `json:"clat_ns"`
}

// fioReport is the part of fio's output that is used, for all jobs of a section together.
type fioReport struct {
	Read, Write fioDirection
	Sync        struct {
		Latency fioLatency `json:"lat_ns"`
	}
}

// fio runs one section of a job file in dir.
func (c Config) fio(ctx context.Context, dir string, jobs []byte, section string) (*fioReport, error) {
	env := []string{
		fmt.Sprintf("SIZE=%dm", c.Size>>20),
		fmt.Sprintf("JOB_SIZE=%dm", c.Size>>21),
		fmt.Sprintf("RUNTIME=%dms", max(1, c.Duration.Milliseconds())),
	}
	out, err := execute(ctx, dir, env, jobs, "fio", "--output-format=json", "--section="+section, "-")
	if err != nil {
		return nil, err
	}
	var output struct{ Jobs []fioReport }
	start := max(0, bytes.IndexByte(out, '{')) // warnings come first
	if err := json.Unmarshal(out[start:], &output); err != nil {
		return nil, fmt.Errorf("read fio's report: %w", err)
	}
	if len(output.Jobs) != 1 || output.Jobs[0].Read.IOs+output.Jobs[0].Write.IOs == 0 {
		return nil, fmt.Errorf("fio reported no I/O for %s", section)
	}
	return &output.Jobs[0], nil
}

// result has the latency of fsync if the job syncs each write, and that of reads if it mixes them
// with writes.
func (r *fioReport) result(unit string, syncs bool) Result {
	amount := r.Read.IOs + r.Write.IOs
	if unit == "MB/s" {
		amount = (r.Read.Bytes + r.Write.Bytes) / 1e6
	}
	latency := r.Write.Latency
	if syncs {
		latency = r.Sync.Latency
	} else if r.Read.IOs > 0 {
		latency = r.Read.Latency
	}
	return Result{
		Value: amount / max(r.Read.Runtime, r.Write.Runtime, 1) * 1e3,
		P50:   latency.Percentile["50.000000"] / 1e3,
		P99:   latency.Percentile["99.000000"] / 1e3,
	}
}

func fioWorkloads(c Config) []*Workload {
	// A fileSet is written by one section, which runs untimed if it was not selected.
	type fileSet struct {
		file, writer string
		bytes        int64
	}
	one := fileSet{"one", "seq_write", c.Size}
	four := fileSet{"four.3", "seq_write_4j", 2 * c.Size}
	synced := fileSet{"synced", "fsync_write_4k", c.Size}

	const cold, warm = true, false
	section := func(jobs []byte, name, unit string, cold bool, files fileSet, groups ...string) *Workload {
		return &Workload{
			Name: name, Unit: unit, Groups: append([]string{Data}, groups...), Mounts: 1, Cold: cold,
			Bytes: files.bytes, files: files.file, program: "fio",
			prepare: func(ctx context.Context, dir string) (err error) {
				if name != files.writer && !exists(filepath.Join(dir, files.file)) {
					_, err = c.fio(ctx, dir, sequentialJobs, files.writer)
				}
				return err
			},
			run: func(ctx context.Context, dirs []string) (Result, error) {
				report, err := c.fio(ctx, dirs[0], jobs, name)
				if err != nil {
					return Result{}, err
				}
				return report.result(unit, files == synced), nil
			},
		}
	}
	return []*Workload{
		section(sequentialJobs, "seq_write", "MB/s", warm, one),
		section(sequentialJobs, "seq_read_cold", "MB/s", cold, one),
		section(sequentialJobs, "seq_write_4j", "MB/s", warm, four),
		section(sequentialJobs, "seq_read_4j_cold", "MB/s", cold, four),
		section(smallJobs, "rand_read_4k_direct", "IOPS", cold, one),
		section(smallJobs, "rand_read_4k_direct_16j", "IOPS", cold, one),
		section(smallJobs, "rand_write_4k_direct", "IOPS", warm, one, DirectWrite),
		section(smallJobs, "rand_write_4k_direct_16j", "IOPS", warm, one, DirectWrite),
		section(smallJobs, "mixed_70_30_4k_direct_4j", "IOPS", warm, one, DirectWrite),
		section(smallJobs, "rand_write_4k", "IOPS", warm, one),
		section(smallJobs, "fsync_write_4k", "IOPS", warm, synced),
	}
}
