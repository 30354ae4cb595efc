package event

import "log/slog"

// SnapshotShort logs that a snapshot has some files only up to their last committed length.
func SnapshotShort(log *slog.Logger, snapshot string, files uint32, first string) {
	log.WarnContext(says("{snapshot} may lack synced appends to {files} of its files, such as {file}: their writer and chunkservers are down"),
		"snapshot has short files", "snapshot", snapshot, "files", files, "file", first)
}
