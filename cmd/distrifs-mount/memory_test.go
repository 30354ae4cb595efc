package main

import (
	"os"
	"strings"
	"testing"
)

// All of the program's code is mapped, whatever of it has been used.
func TestPopulateProgram(t *testing.T) {
	if err := populateProgram(); err != nil {
		t.Fatal(err)
	}
	program, err := os.Readlink("/proc/self/exe")
	if err != nil {
		t.Fatal(err)
	}
	smaps, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		t.Fatal(err)
	}
	code, size, mapped := false, "", ""
	for line := range strings.Lines(string(smaps)) {
		fields := strings.Fields(line)
		switch {
		case len(fields) >= 6 && strings.Contains(fields[0], "-"):
			code = fields[5] == program && strings.HasPrefix(fields[1], "r-x")
		case code && fields[0] == "Size:":
			size = fields[1]
		case code && fields[0] == "Rss:":
			mapped = fields[1]
		}
	}
	if size == "" || mapped != size {
		t.Errorf("%q of %q KiB are mapped", mapped, size)
	}
}
