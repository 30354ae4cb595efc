package main

import (
	"io"
	"strings"
	"testing"
)

func TestDiskOptions(t *testing.T) {
	for args, valid := range map[string]bool{
		"": true, "-only random,scaling -systems local -throttle on -fs ext4": true,
		"-only nothing": false, "-systems cephfs": false, "-throttle on,on": false, "-fs vfat": false, "-rounds 0": false, "random": false,
	} {
		if _, err := parseDiskOptions(strings.Fields(args), io.Discard); (err == nil) != valid {
			t.Errorf("%q: error %v", args, err)
		}
	}
}

func TestDiskRowMarksMissingFigures(t *testing.T) {
	got := diskRow{titles: []string{"Reads"}}.markdown([][]float64{{1}, {2}, nil, {0.5}}, 2)
	if want := "| Reads | 1.00; 2.00 | –; 0.50 |\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
