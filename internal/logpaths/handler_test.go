package logpaths

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/proto"
)

func TestLinesAboutAnInodeGetItsPath(t *testing.T) {
	var out strings.Builder
	log := Wrap(slog.New(slog.NewTextHandler(&out, nil)))
	SetResolver(log, func(ino proto.InodeID) string { return map[proto.InodeID]string{7: "/f", 8: "/other"}[ino] })
	about := func(ino proto.InodeID) error { return proto.Ref{Inode: ino}.E(proto.IO, "read", "") }
	for _, c := range []struct {
		attrs []any
		want  string
	}{
		{[]any{"inode", uint64(7)}, "/f"},
		{[]any{"error", about(8), "inode", proto.InodeID(7)}, "/f"},
		{[]any{"error", fmt.Errorf("close: %w", &proto.Error{Kind: proto.IO, Err: about(7)})}, "/f"},
		{[]any{"count", uint64(7), "error", proto.E(proto.NotFound, "open", "/inode 7", "")}, ""},
	} {
		out.Reset()
		log.Error("failed", c.attrs...)
		if _, path, _ := strings.Cut(strings.TrimSpace(out.String()), " path="); path != c.want {
			t.Errorf("got %s, want the path %q", &out, c.want)
		}
	}
}
