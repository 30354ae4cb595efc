package printable

import (
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// IsUnsafe reports whether r is a control character, ends a line, or reorders the text around it.
func IsUnsafe(r rune) bool {
	return unicode.IsControl(r) || r >= utf8.RuneSelf && unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
}

// Escape writes unsafe characters and invalid UTF-8 as Go does. It leaves its own result as it is.
func Escape(text string) string {
	var b strings.Builder
	for char := range strings.SplitSeq(Raw(text), "") {
		if needsEscape(char) {
			char = strings.Trim(strconv.Quote(char), `"`)
		}
		b.WriteString(char)
	}
	return b.String()
}

func needsEscape(text string) bool {
	return !utf8.ValidString(text) || strings.ContainsFunc(text, IsUnsafe)
}

// Name returns a name as it is, or in Go's quotes if it needs escapes.
func Name(name string) string {
	if name = Raw(name); needsEscape(name) || strings.ContainsRune(name, utf8.RuneError) {
		return strconv.Quote(name)
	}
	return name
}

// Mark precedes each invalid byte in the result of Valid. No name contains it, because of the NUL.
const Mark = "\uFFFD\x00"

// Valid returns text as the UTF-8 that protobuf, JSON and Prometheus require. An invalid byte becomes
// Mark and the Latin-1 character of that value.
func Valid(text string) string {
	if utf8.ValidString(text) {
		return text
	}
	var b strings.Builder
	for char := range strings.SplitSeq(text, "") {
		if !utf8.ValidString(char) {
			char = Mark + string(rune(char[0]))
		}
		b.WriteString(char)
	}
	return b.String()
}

// Raw is the inverse of Valid. It restores no ASCII, so it adds no separator to checked text.
func Raw(text string) string {
	if !strings.Contains(text, Mark) {
		return text
	}
	parts := strings.Split(text, Mark)
	raw := []byte(parts[0])
	for _, part := range parts[1:] {
		if r, size := utf8.DecodeRuneInString(part); r >= utf8.RuneSelf && r <= unicode.MaxLatin1 {
			raw = append(append(raw, byte(r)), part[size:]...)
		} else {
			raw = append(append(raw, Mark...), part...)
		}
	}
	return string(raw)
}

// Clip returns the start of Valid(text), of at most limit bytes, in memory of its own.
func Clip(text string, limit int) string {
	if text = Valid(text); len(text) > limit { // drop a split character or mark
		text = strings.TrimSuffix(strings.ToValidUTF8(text[:limit], ""), "\x00")
	}
	return strings.Clone(text)
}
