package service

import (
	"log/slog"
	"path/filepath"
	"testing"
)

func TestNotifyStarted(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "notify")
	receive := listen(t, socket)
	t.Setenv("NOTIFY_SOCKET", socket)
	NotifyStarted(slog.Default())
	if got := receive(); got != "READY=1" {
		t.Errorf("got %q", got)
	}
}
