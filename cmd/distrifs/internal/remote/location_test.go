package remote

import (
	"strings"
	"testing"
)

func TestParseLocation(t *testing.T) {
	for text, want := range map[string]Location{
		":/":                      {Master: "m:1", Path: "/", IsDir: true},
		":/a/../b":                {Master: "m:1", Path: "/a/../b"},
		":/docs/":                 {Master: "m:1", Path: "/docs/", IsDir: true},
		"host:9420:/docs":         {Master: "host:9420", Path: "/docs"},
		"host:/docs":              {Master: "host:9420", Path: "/docs"},
		"[::1]:9999:/x y":         {Master: "[::1]:9999", Path: "/x y"},
		"[::1]:/x":                {Master: "[::1]:9420", Path: "/x"},
		"host:9420:/a:/b":         {Master: "host:9420", Path: "/a:/b"},
		"file":                    {Path: "file"},
		"./a:/b":                  {Path: "./a:/b"},
		"dir/host:9420:/x":        {Path: "dir/host:9420:/x"},
		"/abs/":                   {Path: "/abs/", IsDir: true},
		"host:9420":               {Path: "host:9420"},
		"a:b":                     {Path: "a:b"},
		":":                       {Path: ":"},
		"a:1,b,[::1]:2,[::2],:/x": {Master: "a:1,b:9420,[::1]:2,[::2]:9420", Path: "/x"},
		"a, a:/x,y":               {Master: "a:9420", Path: "/x,y"},
	} {
		want.Text = text
		if got := Parse(text, "m:1"); got != want {
			t.Errorf("%q: %+v, want %+v", text, got, want)
		}
	}
	if _, err := ParseAll([]string{"docs"}, "m:1", Inspect); err == nil || !strings.Contains(err.Error(), ":/docs") {
		t.Errorf("a local path where a remote one is needed: %v", err)
	}
}

// FuzzLocation checks that Parse accepts any argument and keeps its text.
func FuzzLocation(f *testing.F) {
	f.Add("host:9420:/docs")
	f.Add("[::1]:/x")
	f.Add(":")
	f.Fuzz(func(t *testing.T, argument string) {
		if l := Parse(argument, "m:1"); l.Text != argument {
			t.Fatalf("%q became %+v", argument, l)
		}
	})
}
