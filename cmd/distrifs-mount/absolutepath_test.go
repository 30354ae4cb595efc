package main

import (
	"testing"

	"github.com/spf13/pflag"
)

func TestNoneIsAKeywordOnlyForCredentials(t *testing.T) {
	t.Chdir("/")
	for value, want := range map[string][2]string{"": {"", ""}, "d": {"/d", "/d"}, "none": {"none", "/none"}} {
		s := newSettings(pflag.NewFlagSet("", pflag.ContinueOnError))
		err := s.flags.Parse([]string{"--credentials", value, "--cache-dir", value})
		if got := [2]string{s.credentials.path, s.cacheDir.path}; err != nil || got != want {
			t.Errorf("%q: got %q, %v; want %q", value, got, err, want)
		}
	}
}
