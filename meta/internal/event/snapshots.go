package event

import (
	"log/slog"
	"time"
)

// SnapshotShort logs that a snapshot has some files only up to their last committed length.
func SnapshotShort(log *slog.Logger, snapshot string, files uint32, first string) {
	log.WarnContext(Says("{snapshot} may lack synced appends to {files} of its files, such as {path}: their writer and chunkservers are down"),
		ShortFiles, "snapshot", snapshot, "files", files, "path", first)
}

// SnapshotDelayed logs that an attempt to take a snapshot has failed, and will be repeated.
func SnapshotDelayed(log *slog.Logger, volume, name string, err error) {
	log.InfoContext(Recurs("the snapshot {name} of {path} has to wait"),
		"cannot take a snapshot yet", "path", volume, "name", name, "error", err)
}

// ClockJumped logs a step of the leader's wall clock.
func ClockJumped(log *slog.Logger, step time.Duration) {
	log.WarnContext(Recurs("the clock of master {self} jumped"), "the clock jumped", "step", step)
}

// ScheduleFailed logs that a schedule has taken no snapshot.
func ScheduleFailed(log *slog.Logger, volume string, err error) {
	log.WarnContext(Recurs("{path} did not get its snapshot"), "scheduled snapshot failed", "path", volume, "error", err)
}
