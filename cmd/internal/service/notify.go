package service

import (
	"log/slog"

	"github.com/coreos/go-systemd/v22/daemon"
)

// NotifyStarted tells systemd, if it started this process, that the server has opened its
// directories and its port. It must not wait for a quorum or a master, or the first host of a
// cluster could not finish booting before the others.
func NotifyStarted(log *slog.Logger) {
	go func() { // the socket blocks while systemd does not read it
		if _, err := daemon.SdNotify(false, daemon.SdNotifyReady); err != nil {
			log.Warn("cannot notify the service manager of the start", "error", err)
		}
	}()
}
