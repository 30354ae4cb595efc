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
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		part := text[:size]
		if text = text[size:]; IsUnsafe(r) || r == utf8.RuneError && size == 1 {
			part = strings.Trim(strconv.Quote(part), `"`)
		}
		b.WriteString(part)
	}
	return b.String()
}

// Valid replaces invalid UTF-8, which a string of protobuf must not contain.
func Valid(text string) string { return strings.ToValidUTF8(text, "\uFFFD") }

// Clip returns the start of text as valid UTF-8 of at most limit bytes, in memory of its own.
func Clip(text string, limit int) string {
	text = Valid(text)
	return strings.Clone(strings.ToValidUTF8(text[:min(len(text), limit)], "")) // drops a split character
}
