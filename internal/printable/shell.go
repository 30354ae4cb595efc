package printable

import (
	"fmt"
	"regexp"
	"strings"
)

var plainWord = regexp.MustCompile(`^[\w./:,@+-][\w./:,@=+-]*$`) // zsh expands a leading =

// Word quotes text as one argument of a command that the user is to paste. Every printed command
// gets its variable parts from here, which test/lint checks.
//
// What a terminal must not see is written in the $'...' quotes of POSIX.1-2024. Those contain only
// escapes, so an older shell gets a wrong name from them, but runs nothing.
func Word(text string) string {
	if text = Raw(text); plainWord.MatchString(text) {
		return text
	}
	var b strings.Builder
	open := ""
	for char := range strings.SplitSeq(text, "") {
		quote := "'"
		switch {
		case char == "'":
			quote, char = "", `\'`
		case needsEscape(char) || char == "\uFFFD":
			quote, char = "$'", octal(char)
		}
		if quote != open {
			if open != "" {
				b.WriteByte('\'')
			}
			b.WriteString(quote)
			open = quote
		}
		b.WriteString(char)
	}
	if text == "" {
		return "''"
	} else if open != "" {
		b.WriteByte('\'')
	}
	return b.String()
}

// Words quotes each argument with Word, and joins them.
func Words(words ...string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		quoted[i] = Word(word)
	}
	return strings.Join(quoted, " ")
}

// FstabField escapes a field of /etc/fstab, which mount(8) reads without a shell.
func FstabField(text string) string {
	var b strings.Builder
	for char := range strings.SplitSeq(text, "") {
		if char == " " || char == `\` || needsEscape(char) {
			char = octal(char)
		}
		b.WriteString(char)
	}
	return b.String()
}

func octal(text string) (escapes string) {
	for _, b := range []byte(text) {
		escapes += fmt.Sprintf(`\%03o`, b)
	}
	return escapes
}
