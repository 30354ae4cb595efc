package printable

import "testing"

func TestClipKeepsWholeCharactersWithinTheLimit(t *testing.T) {
	for text, want := range map[string]string{"": "", "abcd": "abcd", "abcde": "abcd", "€€": "€", "a\xffb": "a\uFFFD", "ab\xff": "ab"} {
		if got := Clip(text, 4); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}
