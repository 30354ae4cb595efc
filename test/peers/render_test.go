package main

import (
	"encoding/xml"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/tools/workload"
)

func exampleResults() *results {
	r := &results{Kind: kindMemory, Complete: true, Systems: []column{
		{Name: reference, Ours: true}, {Name: production, Ours: true}, {Name: "one"}, {Name: "two"},
	}}
	const stale = -1
	for row, systems := range map[string][][]float64{
		"seq_write":            {{1, 900, 800}, {1600}, {100}, {200}},
		"untar":                {{1}, {2}, {2}, {3}},
		"rand_write_4k_direct": {{800}, {800}, {100}, {50}},
		"append_both":          {{300}, {300}, {100}, {900, stale, 900}},
		"append_both_8m":       {{450}},
	} {
		for i, rounds := range systems {
			for round, value := range rounds {
				s := sample{Round: round + 1, System: r.Systems[i].Name, Row: row}
				if value == stale {
					s.Error, s.Stale = "wrong\n   content", true
				} else {
					s.Result = workload.Result{Value: value, P50: 10, P99: 2000, SlowestShare: 0.1}
				}
				r.Samples = append(r.Samples, s)
			}
		}
	}
	return r
}

// exampleLinkResults has 118 MB/s in every cell but one.
func exampleLinkResults(slowest float64) *results {
	r := &results{Kind: kindLink, Complete: true, RateMbit: 1000, Systems: exampleResults().Systems[:2]}
	for _, row := range []string{"seq_write", "seq_read_cold"} {
		for _, s := range r.Systems {
			r.Samples = append(r.Samples, sample{Round: 1, System: s.Name, Row: row, Result: workload.Result{Value: 118}})
		}
	}
	r.Samples[3].Value = slowest
	return r
}

func mustContain(t *testing.T, text string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing in\n%s", want, text)
		}
	}
}

func TestTables(t *testing.T) {
	r := exampleResults()
	mustContain(t, r.markdown()+r.scalingTable(),
		"| seq_write | MB/s | 800 | 1,600 | 100 | 200 | 4.00 |", // a median, and our other set-up is no peer
		"| untar | s | 1.00 | 2.00 | 2.00 | 3.00 | 2.00 |",      // less time is better
		"| **Geometric mean of the ratios** |  | 4.00 | 4.00 | 0.79 | 0.69 | **4.00** |",
		"| append_both | ops/s | 300 | 300 | 100 | failed | 3.00 |",
		"- two failed append_both (stale or lost data in 1 of 3 rounds).",
		"| seq_write | 10.0 / 2,000 |",
		"| append_both | distrifs | 300 | 450 | 1.50 | 10.0% | 10.0% |")
}

func TestSummaries(t *testing.T) {
	memory, disk := exampleResults(), exampleResults()
	disk.Samples = slices.DeleteFunc(disk.Samples, func(s sample) bool { return s.Row != "untar" })
	all := published{kindMemory: memory, kindDisk: disk}
	mustContain(t, all.summary(),
		"| One client | 3 | 4.00 | 4.00 | 0.79 | 0.69 |",
		"| One client, on disk | 1 | 2.00 | 1.00 | 1.00 | 0.67 |")
	mustContain(t, unwrapped(memory.productionCost()), "1.41 of its speed in the data workloads, 0.50 in the programs and 1.00 with two")
}

func exampleHeadline(delay int64, seconds ...float64) *results {
	r := &results{Kind: kindHeadline, Complete: true, DelayMs: delay, SizeMiB: 1024, Systems: []column{
		{Name: production, Ours: true}, {Name: "cephfs", Version: "16.2"}, {Name: local, Local: true},
	}}
	for i, s := range r.Systems {
		r.Samples = append(r.Samples,
			sample{System: s.Name, Row: "tree_untar", Result: workload.Result{Value: seconds[i]}},
			sample{System: s.Name, Row: "model_save", Result: workload.Result{Value: 2}})
	}
	return r
}

func TestHeadlineHasRatesAndNamesTheWorstRow(t *testing.T) {
	all := published{kindHeadline: exampleHeadline(0, 2, 3, 1), kindHeadlineDelay: exampleHeadline(1, 20, 5, 1)}
	mustContain(t, unwrapped(all.headline()),
		"| Without added delay | Unit | DistriFS | CephFS 16.2 (through FUSE) | Local |",
		"| MB/s | 537 | 537 | 537 |", "| files/s | 1,500 | 1,000 | 3,000 |",
		"**With 1 ms each way**", "| files/s | 150 | 600 | 3,000 |",
		`"Unpack a source tree" with the delay, at 0.25`)
	all[kindHeadline].Samples[1].Error = "failure"
	mustContain(t, unwrapped(all.headline()), "| MB/s | failed | 537 |", `large file" without delay, at 0.00`)
}

func examplePrograms() *results {
	r := &results{Kind: kindProgramsDelay, Complete: true, DelayMs: 1, Systems: []column{
		{Name: reference, Ours: true}, {Name: production, Ours: true}, {Name: "moosefs", Version: "3.0"}, {Name: local, Local: true},
	}}
	for i, seconds := range []float64{1, 2, 6, 0.5} {
		r.Samples = append(r.Samples, sample{Round: 1, System: r.Systems[i].Name, Row: "dataset_again", Result: workload.Result{Value: seconds}})
	}
	return r
}

func TestRealProgramsLeadTheSummary(t *testing.T) {
	all := published{kindMemory: exampleResults(), kindProgramsDelay: examplePrograms()}
	mustContain(t, all.summary(), "| Real programs, slower network | 1 | 6.00 | 3.00 |")
	mustContain(t, examplePrograms().markdown(), "| dataset_again | s | 1.00 | 2.00 | 6.00 | 0.500 | 3.00 |") // local is no peer
}

func TestTreesAndDatabasesHaveTheirOwnMeans(t *testing.T) {
	r := examplePrograms()
	r.Samples = append(r.Samples, []sample{
		{System: production, Row: "tree_rsync", Result: workload.Result{Value: 1}},
		{System: "moosefs", Row: "tree_rsync", Result: workload.Result{Value: 7}},
		{System: "moosefs", Row: "gdbm", Error: "no result"},
	}...)
	mustContain(t, r.markdown(), "**3.00** |\n\n| Trees |", "**7.00** |\n\n| Databases |", "moosefs failed gdbm")
}

func unwrapped(text string) string { return strings.Join(strings.Fields(text), " ") }

func TestOnlyAFullLinkIsCalledFull(t *testing.T) {
	for slowest, want := range map[float64]string{
		110: "Sequential I/O fills a 1 Gbit/s link (110 to 118 MB/s)",
		100: "Sequential I/O reaches 100 to 118 MB/s on a 1 Gbit/s link",
	} {
		all := published{kindHeadline: exampleHeadline(0, 1, 1, 1), kindLink: exampleLinkResults(slowest)}
		mustContain(t, unwrapped(all.headline()), want)
	}
	mustContain(t, unwrapped(exampleLinkResults(100).markdown()), "carries 120 MB/s", "| seq_read_cold | MB/s | 118 | 100 |")
}

func TestMedianOfAnEvenNumber(t *testing.T) {
	if got := median([]float64{9, 1, 2, 4}); got != 3 {
		t.Error(got)
	}
}

func TestPublish(t *testing.T) {
	root := t.TempDir()
	read := func(name string) string {
		text, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	for _, page := range []string{readme, performancePage, resultsPage} { // the real ones, for their markers
		text, err := os.ReadFile("../../" + page)
		if err := errors.Join(err, os.MkdirAll(root+"/"+resultsDir, 0o755), os.WriteFile(filepath.Join(root, page), text, 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	r := exampleResults()
	for _, r.Kind = range []string{kindDelay, kindDisk, kindMemory} {
		if err := publish(root, r); err != nil {
			t.Fatal(err)
		}
	}
	programs := examplePrograms()
	for _, programs.Kind = range []string{kindPrograms, kindProgramsDelay} {
		if err := publish(root, programs); err != nil {
			t.Fatal(err)
		}
	}
	mustContain(t, read(resultsPage), programs.markdown())
	link := exampleLinkResults(117)
	if err := errors.Join(publish(root, link), publish(root, exampleHeadline(0, 1, 1, 1))); err != nil {
		t.Fatal(err)
	}
	mustContain(t, read(readme), "The worst row is", "Sequential I/O fills", "## Manual")
	mustContain(t, read(performancePage), link.markdown(), r.productionCost(), "| One client, on disk |")
	if n := strings.Count(read(resultsPage), r.markdown()); n != 3 {
		t.Errorf("the page has the tables %d times", n)
	}
	var svg struct {
		Text []string `xml:"text"`
	}
	if err := xml.Unmarshal([]byte(read(resultsDir+"/"+chartFile)), &svg); err != nil {
		t.Fatal(err)
	}
	mustContain(t, strings.Join(svg.Text, "|"), "|"+production+"|", "|Data|Programs|Two clients|", "|3.0")
	if saved, err := loadResults(publishedFile(root, kindMemory)); err != nil || !reflect.DeepEqual(saved, r) {
		t.Errorf("loaded %+v, %v", saved, err)
	}
	if r.Complete = false; publish(root, r) == nil {
		t.Error("an incomplete run was published")
	}
	if link.Samples[0].Error = "failure"; publish(root, link) == nil {
		t.Error("a link run with a failure was published")
	}
}

func TestManualShowsThePublishedResults(t *testing.T) {
	files, err := generatedFiles("../..")
	if err != nil {
		t.Fatal(err)
	}
	delete(files, resultsDir+"/"+chartFile) // its coordinates may round differently on another CPU
	for name, want := range files {
		if got, err := os.ReadFile("../../" + name); err != nil || string(got) != want {
			t.Errorf("%s differs from the results in %s; run go run ./test/peers -render (%v)", name, resultsDir, err)
		}
	}
}
