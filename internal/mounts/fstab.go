package mounts

import "strings"

// FstabLine is an entry of fstab(5).
type FstabLine struct{ Source, Path, Type, Options string }

// ParseFstab skips comments and lines that are too short.
func ParseFstab(text string) (lines []FstabLine) {
	for line := range strings.Lines(text) {
		if f := fields(strings.TrimRight(line, "\r\n")); len(f) >= 3 && f[0][0] != '#' {
			f = append(f, "") // the options may be missing
			lines = append(lines, FstabLine{unescape(f[0]), unescape(f[1]), f[2], unescape(f[3])})
		}
	}
	return lines
}
