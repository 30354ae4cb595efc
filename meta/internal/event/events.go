package event

import (
	"context"
	"log/slog"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/proto"
)

// Recovered logs that a master has loaded its state.
func Recovered(log *slog.Logger, dir string, details ...any) {
	w := Wording{Headline: "master started", Sentence: "master {self} has loaded its state from {dir}"}
	log.InfoContext(w.in(context.Background()),
		"recovered", append([]any{"dir", dir}, details...)...)
}

// Leading logs that this master has begun a term.
func Leading(log *slog.Logger, details ...any) {
	log.InfoContext(Says("{self} is the leader"), "master is ready", details...)
}

// NoLongerLeading logs that this master's term has ended.
func NoLongerLeading(log *slog.Logger) {
	log.InfoContext(Says("{self} has stepped down"), "this master no longer leads")
}

// SteppingDown logs that this master gives up the leadership to any successor.
func SteppingDown(log *slog.Logger, why string) {
	log.InfoContext(Says("master {self} steps down"), "handing over the leadership", "why", why)
}

// HandingOver logs that this master passes the leadership to a chosen successor.
func HandingOver(log *slog.Logger, level slog.Level, why, to string) {
	log.Log(Says("master {self} steps down for {to}"), level,
		"handing over the leadership", "why", why, "to", to)
}

// MasterUnreachable logs that another master does not answer.
func MasterUnreachable(log *slog.Logger, address string, err error) {
	log.WarnContext(Says("{self} gets no answer from {master}"),
		"cannot reach another master; retrying", "master", address, "error", err)
}

// MasterJoined logs that a master has entered the group, without a vote so far.
func MasterJoined(log *slog.Logger, address string, voters int) {
	log.InfoContext(Says("{master} is catching up, and does not vote yet"),
		"a master has joined as a learner", "master", address, "voters", voters)
}

// MasterPromoted logs that a master has become a voter.
func MasterPromoted(log *slog.Logger, address string, voters int) {
	log.InfoContext(Says("{master} is one of {voters} voters"),
		"a master has caught up and now votes", "master", address, "voters", voters)
}

// MasterRemoved logs that a master has left the group.
func MasterRemoved(log *slog.Logger, address string, voters int) {
	log.InfoContext(Says("{master} has left, and {voters} voters remain"),
		"a master has been removed", "master", address, "voters", voters)
}

// FeatureLevelRaised logs that the cluster has a new feature level.
func FeatureLevelRaised(log *slog.Logger, from, to proto.FeatureLevel) {
	log.InfoContext(Says("the cluster went from level {from} to {to}"),
		"feature level raised", "from", from, "to", to)
}

// BackupTaken logs that a scheduled backup is complete.
func BackupTaken(log *slog.Logger, file string, details ...any) {
	log.InfoContext(Recurs("master {self} has written {file}"),
		"backup taken", append([]any{"file", file}, details...)...)
}

// SafeModeOver logs that repair and deletion may begin.
func SafeModeOver(log *slog.Logger, chunks, confirmed uint64, after time.Duration) {
	log.InfoContext(Says("chunkservers have confirmed {confirmed} of {chunks} chunks, after {after}"),
		"safe mode is over", "chunks", chunks, "confirmed", confirmed, "after", after)
}

// BackgroundWorkPaused logs that some work waits for free space.
func BackgroundWorkPaused(log *slog.Logger, what string) {
	log.WarnContext(Recurs("{what}"), "background work is paused", "what", what)
}

// TrashGaveWay logs that files have left the trash of a volume before their time.
func TrashGaveWay(log *slog.Logger, path string, bytes uint64, why string) {
	log.WarnContext(Recurs("the trash of {path} has dropped {size} early"),
		"trash gave way", "path", path, "size", humanize.IBytes(bytes), "why", why)
}

// SettingsEnded logs that the root of a volume with settings was removed. That is a warning unless
// root did it.
func SettingsEnded(log *slog.Logger, path string, uid uint32) {
	level := slog.LevelWarn
	if uid == 0 {
		level = slog.LevelInfo
	}
	log.Log(Says("any quota, snapshot schedule and trash setting of {path} has ended, because user {uid} removed the directory"), level,
		"settings of a volume ended", "path", path, "uid", uid)
}

// PolicyApplied logs that a whole tree has a new storage policy.
func PolicyApplied(log *slog.Logger, path string, denied uint64) {
	log.InfoContext(Says("{path} is done, and {denied} files and directories were denied"),
		PolicyDone, "path", path, "denied", denied)
}

// SessionLost logs that a session has ended against the will of its client.
func SessionLost(log *slog.Logger, id proto.SessionID, client, why string) {
	log.InfoContext(Says("{client} has lost session {session}"),
		"session ended", "session", id, "client", client, "why", why)
}

// ChunkserverRegistered logs that a chunkserver was admitted.
func ChunkserverRegistered(log *slog.Logger, node proto.NodeID, address string, incarnation, chunks uint64) {
	log.InfoContext(Says("{node} holds {chunks} chunks"),
		"chunkserver registered", "node", node, "address", address, "incarnation", incarnation, "chunks", chunks)
}

// ChunkserverRefused logs that a chunkserver was not admitted.
func ChunkserverRefused(log *slog.Logger, address string, err error) {
	log.WarnContext(Says("{address} may not join"),
		"chunkserver registration refused", "address", address, "error", err)
}

// ChunkserverSilent logs that a chunkserver is dead because its heartbeats have stopped.
func ChunkserverSilent(log *slog.Logger, node proto.NodeID, silent time.Duration) {
	log.WarnContext(Says("{node} has been silent for {silent}"),
		"chunkserver is dead", "node", node, "silent", silent)
}

// ChunkserverUnreachable logs that other chunkservers cannot reach a live chunkserver.
func ChunkserverUnreachable(log *slog.Logger, node proto.NodeID, address string) {
	log.WarnContext(Says("{node} sends heartbeats, but other chunkservers cannot exchange data with it"),
		"chunkserver is unreachable", "node", node, "address", address)
}

// ChunkserverTrusted logs that a chunkserver can be reached again.
func ChunkserverTrusted(log *slog.Logger, node proto.NodeID, address string) {
	log.InfoContext(Says("{node} gets new chunks"),
		"chunkserver is trusted again", "node", node, "address", address)
}

// ChunksRepaired logs that repair has made progress.
func ChunksRepaired(log *slog.Logger, chunks, waiting uint64) {
	log.InfoContext(Recurs("'distrifs status' shows how many are left"),
		"chunks repaired", "chunks", chunks, "waiting", waiting)
}

// CorruptReplica logs that a client has found a replica corrupt.
func CorruptReplica(log *slog.Logger, chunk proto.ChunkID, version proto.Version, node uint32, client, reason string) {
	log.WarnContext(Says("{host} read wrong bytes of chunk {chunk} from {node}"),
		"corrupt replica reported", "chunk", chunk, "version", version, "node", node, "by", client, "host", diagnosis.ClientHost(client), "reason", reason)
}

// LostChunksFreed logs that chunks were given up while they could not be read. inode had the first.
func LostChunksFreed(log *slog.Logger, inode proto.InodeID, chunks uint64) {
	log.WarnContext(Recurs("what remains of them will go to the quarantine"), "lost chunks deleted", "inode", uint64(inode), "chunks", chunks)
}

// ReplicasDiffer logs that the replicas of a chunk have different bytes.
func ReplicasDiffer(log *slog.Logger, chunk proto.ChunkID, difference string) {
	log.ErrorContext(Says("in chunk {chunk}, {difference}"),
		"replicas differ", "chunk", chunk, "difference", difference, "remedy", "'distrifs fsck' gives the remedy")
}

// ReplicasResolved logs that differing replicas were replaced by the chosen one.
func ReplicasResolved(log *slog.Logger, chunk proto.ChunkID, kept proto.NodeID) {
	log.WarnContext(Says("chunk {chunk} has the bytes that {node} had"),
		"differing replicas were resolved", "chunk", chunk, "node", kept)
}
