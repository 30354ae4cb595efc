package state

import "github.com/distrifs/distrifs/proto"

// This file lists what feature level 10 adds to the log and to checkpoints. The file of each
// feature specifies its payloads and records.
//
//	feature             op codes    sections
//	quotas              80 to 87    29 to 31
//	snapshots           88 to 99    32 to 39
//	fences, schedules   100 to 111  40 to 47
//	trash, flags        112 to 127  48 to 55

// level10Command is a command that applies itself. Below level 10 it fails with Invalid. One that
// allocates must check tables.room.
type level10Command interface {
	Command
	apply(*State) Result
}

func (s *State) executeLevel10(c level10Command) Result {
	if s.level < proto.FeatureLevel10 {
		return Result{Kind: proto.Invalid}
	}
	return c.apply(s)
}

// decodeLevel10 returns nil for an unknown op code.
func decodeLevel10(op Op, t *take) Command {
	switch op {
	// Quotas.
	case OpSetQuota:
		return t.setQuota()

	// Snapshots.
	case OpCreateSnapshot, OpReadySnapshot, OpDeleteSnapshot, OpFreeSnapshot:
		return decodeSnapshotCommand(op, t)

	// Fences and schedules.
	case OpSetFence:
		return t.setFence()
	case OpSetSchedule:
		return t.setSchedule()
	case OpSetVolumeLock:
		return t.setVolumeLock()

	// Trash and flags.
	case OpSetTrash, OpDropTrash, OpUntrash:
		return decodeTrash(op, t)
	case OpSetFlags:
		return &SetFlags{Header: t.header(), Inode: t.inode(), Flags: proto.InodeFlags(t.u32())}
	}
	return nil
}

// level10 writes its sections in ascending order. A Snapshot has released the inodes, cold records,
// directories and owners by now.
func (w *checkpointWriter) level10(t *tables) {
	// Quotas.
	w.quotas(t)

	// Snapshots.
	w.snapshots(t)

	// Fences and schedules.
	w.fence(t)
	w.schedules(t)
	w.volumeLocks(t)

	// Trash and flags.
	w.trash(t)
	w.flags(t)
}

// level10 reads what checkpointWriter.level10 wrote.
func (l *loader) level10() {
	// Quotas.
	l.loadQuotas()

	// Snapshots.
	l.loadSnapshots()

	// Fences and schedules.
	l.each(sectionFence, l.loadFence)
	l.each(sectionSchedules, l.loadSchedule)
	l.each(sectionVolumeLocks, l.loadVolumeLock)

	// Trash and flags.
	l.loadTrash()
	l.loadFlags()
}

// forgetVolume drops the settings of a volume whose root has been removed.
func (t *tables) forgetVolume(id uint32) {
	// Quotas.
	t.quotas.forget(id)

	// Mirrors, of level 11.
	t.forgetMirrors(id)

	// Fences and schedules.
	t.forgetSchedules(id)
	t.dropVolumeLocks(func(l SetVolumeLock) bool { return l.Volume == id })

	// The setting of the trash stays, because the root may be in it.
}
