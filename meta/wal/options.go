package wal

import (
	"log/slog"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/proto"
)

// Options of a Group. Zero values stand for the defaults.
type Options struct {
	FS     disk.FS      // default: disk.OS
	Dir    string       // made if need be; required
	Logger *slog.Logger // default: discards

	SegmentSize     int64         // bytes of log in a file, 4 KiB to 1 GiB; default 64 MiB
	QueueBytes      int64         // bytes of proposals under way, beyond which Propose waits; default 16 MiB
	CheckpointBytes int64         // take a checkpoint after so many bytes of log; default 64 MiB
	CheckpointEvery time.Duration // and after so much time, if anything changed; default 10 minutes, more for a large state; negative: never
	CheckpointRate  int64         // bytes/s at which one is written while serving; default 256 MiB/s; negative: unlimited

	// Replicated allows more members. It reserves op code 255, which the Machine never sees, so the
	// indexes that it is given have gaps. A record that the Machine refuses then fails the group.
	Replicated bool
	Version    string // of the software, for the other members
	// RetainBytes is the memory for records that other members lack; default 64 MiB, or an eighth
	// of the size of a checkpoint. A member that needs more gets a snapshot.
	RetainBytes int64
	// Memory is the bytes that the process may use, or 0. The defaults for the log in memory shrink with it.
	Memory int64
	// Renumber lists the members that have new addresses, as OLD=NEW pairs separated by commas.
	Renumber string
	// Clock makes the ticker that drives Raft's timers; default: the system's.
	Clock Clock

	// SyncTimes, if set, is told how long each batch took to write and sync.
	SyncTimes Observer

	// Stopping, once closed, makes the group fail where it would wait for disk space or a file
	// descriptor. An owner that waits for its proposers before it calls Close needs it.
	Stopping <-chan struct{}
}

// Observer receives durations. It must not block.
type Observer interface{ Observe(seconds float64) }

// Clock makes tickers. It is not a func type, because Options must stay comparable.
type Clock interface {
	NewTicker(time.Duration) *time.Ticker
}

type systemClock struct{}

func (systemClock) NewTicker(period time.Duration) *time.Ticker { return time.NewTicker(period) }

// share returns so many bytes, or one of so many parts of the memory if that is less.
func (o *Options) share(bytes, parts int64) int64 {
	if o.Memory <= 0 {
		return bytes
	}
	return min(bytes, o.Memory/parts)
}

// retention is the default of RetainBytes beside a small checkpoint.
func (o *Options) retention() int64 { return o.share(consensus.DefaultRetention, 16) }

func (o *Options) setDefaults() error {
	set := func(value *int64, standard int64) {
		if *value == 0 {
			*value = standard
		}
	}
	set(&o.SegmentSize, 64<<20)
	set(&o.QueueBytes, o.share(16<<20, 64))
	set(&o.CheckpointBytes, 64<<20)
	set(&o.CheckpointRate, 256<<20)
	if o.Clock == nil {
		o.Clock = systemClock{}
	}
	if o.FS == nil {
		o.FS = disk.OS
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Dir == "" || o.SegmentSize < 4<<10 || o.SegmentSize > maxSegment || o.QueueBytes < 0 || o.CheckpointBytes < 0 {
		return proto.E(proto.Invalid, "open log", o.Dir, "the directory is missing or a size is out of range")
	}
	return nil
}

// Status is how a Group is doing.
type Status struct {
	FirstIndex      uint64    // of the oldest record still in the log
	LastIndex       uint64    // of the newest durable record; 0: none yet
	AppliedIndex    uint64    // of the newest record applied
	Term            uint64    // current
	CheckpointIndex uint64    // of the newest checkpoint; 0: none yet
	CheckpointSize  int64     // of its content, in bytes
	CheckpointTime  time.Time // when it was taken; zero: before this start, or never
	CheckpointError error     // why the last attempt failed; nil when it did not
	LogBytes        int64     // of records appended since the newest checkpoint
	Segments        int       // files of log
	Batches         uint64    // written and synced since the start
	Full            error     // why only essential commands are logged until there is room; nil: there is
	Failure         error     // why the group has failed for good; nil while it works
}
