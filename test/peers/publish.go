package main

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/internal/tools/workload"
)

// Paths relative to the repository.
const (
	resultsDir      = "docs/bench"
	chartFile       = "ratios.svg"
	readme          = "README.md"
	performancePage = "docs/PERFORMANCE.md"
	resultsPage     = "docs/bench/README.md"
)

func publishedFile(root, kind string) string { return filepath.Join(root, resultsDir, kind+".json") }

// publish makes a run the one that the manual shows for its kind.
func publish(root string, r *results) error {
	if !r.Complete {
		return errors.New("an incomplete run cannot be published")
	}
	if r.Kind == kindLink {
		if slowest, _ := r.linkSpeeds(); slowest == 0 {
			return errors.New("a run with -rate cannot be published without all figures of sequential I/O")
		}
	} else if r.mean(r.subject(), r.measured(append([]string{workload.Shared, workload.Everyday}, singleClient...)...)) == 0 {
		return fmt.Errorf("a run cannot be published without figures of both %s and a peer", r.subject())
	}
	if err := r.save(publishedFile(root, r.Kind)); err != nil {
		return err
	}
	return renderDocs(root)
}

// renderDocs rewrites the chart and the marked regions of the manual from the published results.
func renderDocs(root string) error {
	files, err := generatedFiles(root)
	if err == nil && len(files) == 0 {
		return fmt.Errorf("%s has no results", resultsDir)
	}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		err = errors.Join(err, os.WriteFile(filepath.Join(root, name), []byte(files[name]), 0o644))
		fmt.Fprintln(os.Stderr, "Wrote", name)
	}
	return err
}

// generatedFiles returns the content that each file must have, given the published results.
func generatedFiles(root string) (map[string]string, error) {
	files := map[string]string{}
	fill := func(page, region, content string) (err error) {
		if files[page] == "" {
			text, err := os.ReadFile(filepath.Join(root, page))
			if err != nil {
				return err
			}
			files[page] = string(text)
		}
		if files[page], err = replaceRegion(files[page], region, content); err != nil {
			return fmt.Errorf("%s: %w", page, err)
		}
		return nil
	}
	all, err := loadPublished(root)
	if err != nil {
		return nil, err
	}
	for kind, r := range all {
		if isHeadlineKind(kind) { // these stand only in the README
			continue
		}
		page := resultsPage
		if kind == kindLink {
			page = performancePage
		}
		err = errors.Join(err, fill(page, kind, r.markdown()))
	}
	if r := all[kindMemory]; r != nil {
		svg, chartErr := r.chart()
		files[resultsDir+"/"+chartFile] = string(svg) + "\n"
		image := "![Speed relative to the best peer](" + filepath.Base(resultsDir) + "/" + chartFile + ")\n"
		err = errors.Join(err, chartErr,
			fill(resultsPage, "scaling", r.scalingTable()),
			fill(performancePage, "summary", paragraphs(all.summary(), image)),
			fill(performancePage, "production", r.productionCost()))
	}
	if all[kindHeadline] != nil {
		err = errors.Join(err, fill(readme, "speed", all.headline()))
	}
	if err != nil {
		return nil, err
	}
	return files, nil
}

// published holds the run of each kind that has one.
type published map[string]*results

func loadPublished(root string) (published, error) {
	all := published{}
	for kind := range presets {
		r, err := loadResults(publishedFile(root, kind))
		if errors.Is(err, os.ErrNotExist) {
			continue
		} else if err != nil {
			return nil, err
		}
		all[kind] = r
	}
	return all, nil
}

// replaceRegion replaces the lines between a region's two marker comments.
func replaceRegion(page, region, content string) (string, error) {
	begin, end := "<!-- bench-peers:"+region+" -->\n", "<!-- /bench-peers:"+region+" -->"
	before, rest, _ := strings.Cut(page, begin)
	_, after, ok := strings.Cut(rest, end)
	if !ok {
		return "", fmt.Errorf("the markers of the region %q are missing", region)
	}
	return before + begin + "\n" + content + "\n" + end + after, nil
}
