package main

import (
	"fmt"
	"math"

	"github.com/go-analyze/charts"

	"github.com/distrifs/distrifs/internal/tools/workload"
)

// chart draws each system's mean ratio for each group of workloads, as SVG.
func (r *results) chart() ([]byte, error) {
	var labels []string
	data, highest := make([][]float64, len(r.Systems)), 1.0
	for _, group := range []struct{ name, label string }{
		{workload.Data, "Data"}, {workload.Metadata, "Metadata"}, {workload.Programs, "Programs"}, {workload.Shared, "Two clients"},
	} {
		list := r.measured(group.name)
		if len(list) == 0 {
			continue
		}
		labels = append(labels, group.label)
		for i, s := range r.Systems {
			mean := r.mean(s.Name, list)
			data[i], highest = append(data[i], mean), max(highest, mean)
		}
	}
	var colors []charts.Color
	for _, hex := range []string{"#1d4ed8", "#60a5fa", "#c2570c", "#e0a526", "#6b7280", "#15803d"} {
		colors = append(colors, charts.ColorFromHex(hex))
	}
	font, top := charts.NewFontStyleWithSize(10), math.Ceil(highest*1.1)
	o := charts.NewBarChartOptionWithData(data)
	o.Theme = charts.GetTheme(charts.ThemeLight).WithSeriesColors(colors)
	o.Title = charts.TitleOption{Text: "Speed relative to the best peer in each workload (geometric mean)", FontStyle: font}
	o.Legend = charts.LegendOption{SeriesNames: r.titles(), FontStyle: font, Offset: charts.OffsetStr{Top: charts.PositionBottom}}
	o.CategoryAxis = charts.CategoryAxisOption{Labels: labels, LabelCount: len(labels), LabelFontStyle: font}
	o.ValueAxis = []charts.ValueAxisOption{{Min: new(0.0), Max: &top, LabelCount: min(int(top), 10) + 1, LabelFontStyle: font}}
	for i := range o.SeriesList {
		o.SeriesList[i].Label = charts.SeriesLabel{
			Show: new(true), FontStyle: charts.NewFontStyleWithSize(8),
			ValueFormatter: func(v float64) string { return fmt.Sprintf("%.1f", v) },
		}
	}
	painter := charts.NewPainter(charts.PainterOptions{OutputFormat: charts.ChartOutputSVG, Width: 800, Height: 320, Theme: o.Theme})
	if err := painter.BarChart(o); err != nil {
		return nil, fmt.Errorf("draw the chart: %w", err)
	}
	return painter.Bytes()
}
