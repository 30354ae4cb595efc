package main

import (
	"os"
	"runtime"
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

// Dropping a page that differs from the file would undo a relocation.
func TestOnlyCleanPagesOfTheProgramAreAdvised(t *testing.T) {
	smaps := ""
	for _, m := range [][2]string{
		{"1000-2000 r--p 0000 fe:00 7 /a b (deleted)", "0"}, {"2000-3000 r-xp 1000 fe:00 7 /a b (deleted)", "0"},
		{"3000-4000 r--p 2000 fe:00 7 /a b (deleted)", "4"}, {"4000-5000 rw-p 3000 fe:00 7 /a b (deleted)", "0"},
		{"5000-6000 r-xp 0000 fe:00 8 /lib", "0"}, {"6000-7000 ---p 0000 00:00 0", "0"},
	} {
		smaps += m[0] + "\nAnonymous: " + m[1] + " kB\nSwap: 0 kB\nVmFlags: rd mr mw me sd\n"
	}
	if got := programRanges(smaps, 0x2010); len(got) != 2 || got[0] != [2]uintptr{0x1000, 0x2000} || got[1] != [2]uintptr{0x2000, 0x3000} {
		t.Errorf("got %x", got)
	}
}

// A collection would make the keeper largest while the kernel looks for a process to kill.
func TestOnlyTheFirstShrinkCollectsGarbage(t *testing.T) {
	var before, after runtime.MemStats
	shrink()
	runtime.ReadMemStats(&before)
	shrink()
	runtime.ReadMemStats(&after)
	if after.NumForcedGC != before.NumForcedGC {
		t.Errorf("%d more collections", after.NumForcedGC-before.NumForcedGC)
	}
}
