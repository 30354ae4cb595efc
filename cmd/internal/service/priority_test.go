package service

import (
	"io"
	"log/slog"
	"regexp"
	"strings"
	"testing"
)

func TestErrorsReachTheJournalWithTheirPriority(t *testing.T) {
	var stream strings.Builder
	log := JournalLogger(&stream, func(w io.Writer) *slog.Logger { return slog.New(slog.NewTextHandler(w, nil)) }).With("dir", "/d")
	log.Error("refused")
	log.Warn("ERROR")
	if !regexp.MustCompile(`^<3>time=.* msg=refused dir=/d\ntime=.* msg=ERROR dir=/d\n$`).MatchString(stream.String()) {
		t.Errorf("got %q", &stream)
	}
}
