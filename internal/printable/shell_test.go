package printable

import (
	"os/exec"
	"strings"
	"testing"
	"unicode/utf8"
)

var oddNames = []string{
	"", "plain", "a b", "it's", "''", `a\b\`, `"$HOME" $(false) ` + "`false`", "a\nb\n", "\x1b[2J", "caf\xe9", "\xe91", "\xff'\xfe",
	"caf\uFFFD", "café", "*", "~", "=ls", "#", "[::1]:9420", "!!", "a;b&c|d", "\u202e", "\u00a0",
}

func TestAShellReadsWordsBack(t *testing.T) {
	line := Words(oddNames...)
	if needsEscape(line) || Name(line) != line {
		t.Errorf("%q would be escaped again", line)
	}
	out, err := exec.Command("bash", "-c", `printf '%s\0' `+line).Output()
	if want := strings.Join(oddNames, "\x00") + "\x00"; string(out) != want || err != nil {
		t.Errorf("%s gives %q, %v", line, out, err)
	}
	for name, want := range map[string]string{"/a-b/c:1,d": "/a-b/c:1,d", "/a b": "'/a b'", Valid("a\xe9"): `'a'$'\351'`} {
		if got := Word(name); got != want {
			t.Errorf("%q: got %s, want %s", name, got, want)
		}
	}
}

func FuzzValidLosesNothing(f *testing.F) {
	for _, name := range oddNames {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		_ = Raw(name) // must not panic
		name = strings.ReplaceAll(name, "\x00", "")
		valid := Valid(name)
		if !utf8.ValidString(valid) || Raw(valid) != name || utf8.ValidString(name) && valid != name || Escape(valid) != Escape(name) {
			t.Errorf("%q becomes %q", name, valid)
		}
	})
}
