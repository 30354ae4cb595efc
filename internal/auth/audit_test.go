package auth

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/proto"
)

func TestUndecidedIsNoRefusal(t *testing.T) {
	var log strings.Builder
	audit, later := NewAudit(slog.New(slog.NewTextHandler(&log, nil))), Undecided{proto.E(proto.Unavailable, "", "", "not known yet")}
	audit.Refused("early", "connect", later)
	audit.Refused("stranger", "connect", ErrNoCredentials)
	if text := log.String(); strings.Contains(text, "early") || !strings.Contains(text, "stranger") || proto.KindOf(later) != proto.Unavailable {
		t.Errorf("the log has %q", text)
	}
}
