package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/tools/workload"
)

// Rows of samples that are not workloads.
const (
	roundTripRow = "round_trip_ms"
	syncsRow     = "syncs_per_fsync"
)

// results is everything that is known about a run.
type results struct {
	Kind     string  `json:"kind"`
	Date     string  `json:"date"`
	Complete bool    `json:"complete"`
	Minutes  float64 `json:"minutes"`

	Cores    int    `json:"cores"`
	Kernel   string `json:"kernel"`
	InMemory bool   `json:"in_memory"`

	Rounds   int     `json:"rounds"`
	Seconds  float64 `json:"seconds"`
	SizeMiB  int64   `json:"size_mib"`
	DelayMs  int64   `json:"delay_ms"`
	RateMbit int     `json:"rate_mbit,omitempty"`

	MountOptions string `json:"mount_options,omitempty"`

	Systems []column `json:"systems"`
	Samples []sample `json:"samples"`
}

type column struct {
	Name    string `json:"name"`
	Ours    bool   `json:"ours"`
	Version string `json:"version"`
	Local   bool   `json:"local,omitempty"`
}

func (c column) isPeer() bool { return !c.Ours && !c.Local }

type sample struct {
	Round  int    `json:"round"`
	System string `json:"system"`
	Row    string `json:"row"`
	workload.Result
	Error string `json:"error,omitempty"`
	Stale bool   `json:"stale,omitempty"` // the error is stale or lost data
}

var versionNumber = regexp.MustCompile(`\b[0-9a-f]{7,}$|\d+(\.\d+)+`)

func newResults(o *options) *results {
	var name unix.Utsname
	_ = unix.Uname(&name)           // cannot fail
	inMemory, _ := isTmpfs(o.store) // parseOptions has checked it
	r := &results{
		Kind: o.kind, Date: time.Now().Format(time.DateOnly),
		Cores: runtime.NumCPU(), Kernel: versionNumber.FindString(unix.ByteSliceToString(name.Release[:])), InMemory: inMemory,
		Rounds: o.rounds, Seconds: o.config.Duration.Seconds(), SizeMiB: o.config.Size >> 20, DelayMs: o.delay.Milliseconds(),
		RateMbit: o.rate, MountOptions: o.mountOptions,
	}
	for _, s := range o.systems {
		c := column{Name: s.name, Ours: s.ours && s.baseline == "", Local: s.local}
		if s.version != nil {
			out, _ := exec.Command(s.version[0], s.version[1:]...).Output() // the version is optional
			c.Version = versionNumber.FindString(string(bytes.TrimSpace(out)))
		}
		r.Systems = append(r.Systems, c)
	}
	return r
}

// save replaces a file atomically, so that an interruption leaves the previous samples.
func (r *results) save(file string) error {
	text, err := json.MarshalIndent(r, "", " ")
	if err != nil {
		return err
	}
	// One line for each system and sample keeps the file short enough to read.
	text = nestedField.ReplaceAll(text, []byte("$1"))
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(file+".new", append(text, '\n'), 0o644); err != nil {
		return err
	}
	return os.Rename(file+".new", file)
}

var nestedField = regexp.MustCompile(`\n   |\n  (})`)

func loadResults(file string) (*results, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	r := &results{}
	if err := json.Unmarshal(text, r); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	if _, ok := presets[r.Kind]; !ok {
		return nil, fmt.Errorf("%s does not hold results of bench-peers", file)
	}
	return r, nil
}
