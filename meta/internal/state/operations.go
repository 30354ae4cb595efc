package state

import "github.com/distrifs/distrifs/proto"

// operations describes each op code. All that the master does with a command follows from its row,
// and from the methods of its type. describe takes every aspect as an argument, so none can be left
// out. Snapshots and usage counters need no column, because tables.open takes care of them.
var operations = [256]operation{
	// The cluster and its chunkservers.
	OpInit:              describe[Init](level(1), noRoom, refusable, free, noEffects),
	OpBeginEpoch:        describe[BeginEpoch](level(1), noRoom, essential, free, noEffects),
	OpRaiseFeatureLevel: describe[RaiseFeatureLevel](level(1), noRoom, essential, free, noEffects),
	OpSetTimeouts:       describe[Timeouts](level(4), noRoom, essential, free, noEffects),
	OpSetAges:           describe[Ages](level(AgesLevel), noRoom, refusable, free, noEffects),
	OpPutRecords:        describe[PutRecords](level(5), noRoom, pinned, free, noEffects),
	OpRegisterNode:      describe[RegisterNode](level(1), peerRoom, essential, free, noEffects),
	OpOperate:           describe[Operate](level(1), noRoom, refusable, free, (*Operate).effects),
	OpSetSite:           describe[SetSite](level(6), noRoom, essential, free, noEffects),
	OpRestore:           describe[Restore](level(3), noRoom, refusable, free, (*Restore).effects),
	OpMarkChanged:       describe[MarkChanged](level(17), roomInApply, refusable, free, noEffects),
	OpAcceptChanged:     describe[AcceptChanged](level(17), noRoom, refusable, free, noEffects),
	OpRestoreNode:       describe[RestoreNode](level(3), peerRoom, refusable, free, noEffects),

	// Sessions.
	OpOpenSession:    describe[OpenSession](level(1), peerRoom, essential, free, (*OpenSession).effects),
	OpEndSession:     describe[EndSession](level(1), noRoom, essential, free, (*EndSession).effects),
	OpSetSilence:     describe[SetSilence](level(4), noRoom, essential, free, noEffects),
	OpBindSession:    describe[BindSession](level(5), noRoom, essential, free, noEffects),
	OpExpireSession:  describe[ExpireSession](level(8), noRoom, essential, free, (*ExpireSession).effects),
	OpDropTombstones: describe[DropTombstones](level(8), noRoom, essential, free, (*DropTombstones).effects),
	OpSetFootprint:   describe[SetFootprint](level(9), noRoom, essential, free, noEffects),

	// Names and attributes.
	OpMake:           describe[Make](level(1), needsRoom, refusable, (*Make).costs, (*Make).effects),
	OpMakeMasked:     describe[Make](level(1), needsRoom, refusable, (*Make).costs, (*Make).effects),
	OpMakeUnnamed:    describe[MakeUnnamed](level(1), needsRoom, refusable, free, (*MakeUnnamed).effects),
	OpReserve:        describe[Reserve](level(1), needsRoom, refusable, free, (*Reserve).effects),
	OpReserveIn:      describe[Reserve](level(5), needsRoom, refusable, free, (*Reserve).effects),
	OpReserveFor:     describe[Reserve](level(6), needsRoom, refusable, free, (*Reserve).effects),
	OpMakeReserved:   describe[MakeReserved](level(1), copyRoom, refusable, (*MakeReserved).costs, (*MakeReserved).effects),
	OpLink:           describe[Link](level(1), needsRoom, refusable, (*Link).costs, (*Link).effects),
	OpUnlink:         describe[Unlink](level(1), copyRoom, refusable, free, (*Unlink).effects),
	OpRename:         describe[Rename](level(1), needsRoomUnlessStreamed, refusable, (*Rename).costs, (*Rename).effects),
	OpRenameWhiteout: describe[Rename](level(5), needsRoom, refusable, (*Rename).costs, (*Rename).effects),
	OpReap:           describe[Reap](level(1), noRoom, essential, free, (*Reap).effects),
	OpSetAttr:        describe[SetAttr](level(1), copyRoom, refusable, (*SetAttr).costs, noEffects),
	OpSetXattr:       describe[SetXattr](level(1), needsRoom, refusable, (*SetXattr).costs, noEffects),
	OpRemoveXattr:    describe[RemoveXattr](level(1), copyRoom, refusable, free, noEffects),
	OpAccess:         describe[Access](level(1), needsRoom, refusable, free, noEffects),
	OpSetFlags:       describe[SetFlags](level(10), roomInApply, refusable, free, noEffects),

	// File data.
	OpAssignChunks:     describe[AssignChunks](level(1), needsRoom, essential, free, (*AssignChunks).effects),
	OpCommit:           describe[Commit](level(1), copyRoom, essential, free, (*Commit).effects),
	OpCommitGrowing:    describe[Commit](level(1), copyRoom, essential, free, (*Commit).effects),
	OpCommitBlocks:     describe[Commit](levelInApply(6), copyRoom, essential, free, (*Commit).effects),
	OpCommitTracked:    describe[Commit](level(SyncTrackingLevel), copyRoom, essential, free, (*Commit).effects),
	OpMarkSynced:       describe[MarkSynced](level(SyncTrackingLevel), noRoom, essential, free, noEffects),
	OpDiscardUnsynced:  describe[DiscardUnsynced](level(SyncTrackingLevel), copyRoom, essential, free, noEffects),
	OpSetOldClients:    describe[SetOldClients](level(SyncTrackingLevel), noRoom, essential, free, noEffects),
	OpDropAssigned:     describe[DropAssigned](level(1), noRoom, essential, free, noEffects),
	OpRecoverLength:    describe[RecoverLength](level(8), copyRoom, essential, free, noEffects),
	OpAnnounceWrite:    describe[AnnounceWrite](level(8), noRoom, essential, free, (*AnnounceWrite).effects),
	OpSetCacheEpoch:    describe[SetCacheEpoch](level(15), noRoom, essential, free, noEffects),
	OpFallocate:        describe[Fallocate](level(1), copyRoom, refusable, (*Fallocate).costs, noEffects),
	OpFallocateCounted: describe[Fallocate](levelInApply(6), copyRoom, refusable, (*Fallocate).costs, noEffects),
	OpMarkReserving:    describe[MarkReserving](levelInApply(9), needsRoom, refusable, free, noEffects),
	OpCopyChunks:       describe[CopyChunks](level(1), needsRoom, refusable, (*CopyChunks).costs, noEffects),

	OpCopyChunksDeferred: describe[CopyChunksDeferred](level(DeferredReflinkLevel), needsRoom, refusable, (*CopyChunksDeferred).costs, noEffects),

	OpRewrite:              describe[SetAttr](level(RewriteLevel), copyRoom, refusable, (*SetAttr).costs, noEffects),
	OpMarkSyncedBackground: describe[MarkSynced](level(RewriteLevel), noRoom, essential, free, noEffects),
	OpCloseRewrites:        describe[CloseRewrites](level(RewriteLevel), noRoom, essential, free, noEffects),
	OpRevertRewrite:        describe[RevertRewrite](level(RewriteLevel), copyRoom, essential, free, noEffects),

	OpMarkUnfenced: describe[MarkUnfenced](level(13), noRoom, essential, free, noEffects),
	OpTakeClone:    describe[TakeClone](level(1), copyRoom, essential, free, (*TakeClone).effects),
	OpAdoptClone:   describe[AdoptClone](level(12), roomInApply, refusable, free, noEffects),

	// Replicas and shards.
	OpSetChain:        describe[SetChain](level(1), noRoom, essential, free, (*SetChain).effects),
	OpSetPolicy:       describe[SetPolicy](levelInApply(6), noRoom, refusable, free, (*SetPolicy).effects),
	OpSetTieredPolicy: describe[SetPolicy](level(15), noRoom, refusable, free, (*SetPolicy).effects),
	OpRestamp:         describe[Restamp](levelInApply(6), noRoom, refusable, free, noEffects),
	OpSeal:            describe[Seal](level(6), needsRoom, refusable, free, noEffects),
	OpUnseal:          describe[Unseal](levelInApply(6), noRoom, essential, free, (*Unseal).effects),
	OpAssignShards:    describe[AssignShards](level(6), needsRoom, refusable, free, noEffects),
	OpCommitShards:    describe[CommitShards](levelInApply(6), noRoom, refusable, free, (*CommitShards).effects),
	OpDropShards:      describe[DropShards](level(6), noRoom, refusable, free, noEffects),
	OpAdoptShards:     describe[AdoptShards](level(6), needsRoom, refusable, free, noEffects),
	OpSetComparison:   describe[SetComparison](level(12), noRoom, refusable, free, noEffects),
	OpSetDivergence:   describe[SetDivergence](level(12), noRoom, refusable, free, noEffects),

	// Volumes.
	OpMakeVolume:        describe[MakeVolume](level(5), needsRoom, refusable, free, (*MakeVolume).effects),
	OpDissolveVolume:    describe[DissolveVolume](level(13), noRoom, refusable, free, (*DissolveVolume).effects),
	OpSetQuota:          describe[SetQuota](level(10), noRoom, refusable, free, (*SetQuota).effects),
	OpSetVolumeLock:     describe[SetVolumeLock](level(10), noRoom, essential, free, noEffects),
	OpSetMirror:         describe[SetMirror](level(11), noRoom, essential, free, noEffects),
	OpSetFence:          describe[SetFence](level(10), noRoom, essential, free, noEffects),
	OpCreateSnapshot:    describe[CreateSnapshot](level(10), roomInApply, refusable, free, noEffects),
	OpReadySnapshot:     describe[ReadySnapshot](level(10), noRoom, refusable, free, noEffects),
	OpDeleteSnapshot:    describe[DeleteSnapshot](level(10), noRoom, essential, free, noEffects),
	OpFreeSnapshot:      describe[FreeSnapshot](level(10), noRoom, essential, free, noEffects),
	OpSetSchedule:       describe[SetSchedule](level(10), noRoom, refusable, free, noEffects),
	OpSetTimedSchedule:  describe[SetSchedule](level(13), noRoom, refusable, free, noEffects),
	OpSetSnapshotAccess: describe[SetSnapshotAccess](level(12), noRoom, refusable, free, noEffects),
	OpSetTrash:          describe[SetTrash](level(10), noRoom, refusable, free, noEffects),
	OpDropTrash:         describe[DropTrash](level(10), noRoom, essential, free, noEffects),
	OpUntrash:           describe[Untrash](level(10), roomInApply, refusable, (*Untrash).costs, (*Untrash).effects),
}

// command is a Command of this package.
type command interface {
	Command
	// fields lists the payload, for encoding and decoding alike.
	fields(codec) codec
	// apply carries the command out. If it fails, it has changed nothing.
	apply(*State) Result
}

type commandPointer[T any] interface {
	*T
	command
}

// operation is a row of operations. That of an unused op code is zero.
type operation struct {
	level    levelRule
	room     roomRule
	priority priority
	create   func() command
	costs    func(Command, *tables) []Cost
	effects  func(Command) Effects
}

func describe[T any, P commandPointer[T]](level levelRule, room roomRule, priority priority,
	costs func(P, *tables) []Cost, effects func(P) Effects) operation {
	return operation{
		level: level, room: room, priority: priority,
		create: func() command { return P(new(T)) },
		costs: func(c Command, t *tables) []Cost {
			if c, ok := c.(P); ok {
				return costs(c, t)
			}
			return nil
		},
		effects: func(c Command) Effects {
			if c, ok := c.(P); ok {
				return effects(c)
			}
			return Effects{}
		},
	}
}

func free[P any](P, *tables) []Cost { return nil }
func noEffects[P any](P) Effects    { return Effects{} }

// levelRule names the feature level that introduced an op code.
type levelRule struct {
	first   proto.FeatureLevel
	inApply bool
}

// level makes a command fail with Invalid below a feature level.
func level(first proto.FeatureLevel) levelRule { return levelRule{first: first} }

// levelInApply leaves the refusal to apply. It is only for released commands that may answer with
// another error than Invalid, because replaying a log must give the same answers.
func levelInApply(first proto.FeatureLevel) levelRule { return levelRule{first, true} }

// roomRule says whether a command fails with NoSpace when the tables are nearly full.
type roomRule uint8

const (
	noRoom roomRule = iota // it allocates nothing, or must succeed from the spare room
	needsRoom
	needsRoomUnlessStreamed // a client has already reported a streamed one as done
	roomInApply             // apply calls tables.room after its other checks
	copyRoom                // like noRoom, but it opens inodes, which snapshots may need copies of
	peerRoom                // it adds a client or a chunkserver
)

// priority says how the log treats a command when its disk is full.
type priority uint8

const (
	// refusable commands have a caller that can take ENOSPC without losing anything.
	refusable priority = iota
	// essential commands complete writes that have already returned, let a restarted process connect
	// and read, fence failed peers, release waiting writers, or free space.
	essential
	// pinned commands are essential, and change identities and CAs. A master that had forgotten one
	// could not renew its own certificate or another master's, and so no leader could be elected.
	pinned
)

// Essential reports whether a full log disk must still accept an op code.
func Essential(op Op) bool { return operations[op].priority >= essential }

// Pinned reports whether electing a leader may depend on commands with an op code.
func Pinned(op Op) bool { return operations[op].priority == pinned }

// Effects says what a command means for the leader's state that is not logged, such as locks,
// writers and leases. The leader acts on these fields, and never on the type of a command.
type Effects struct {
	Entries       [2]EntryName    // the directory entries that it changes; unused elements are zero
	CreatesInodes bool            // Result.Inodes, or else Result.Inode, are new
	Reaps         []proto.InodeID // the orphans that it frees

	AssignsChunks  bool          // its session will write to the uncommitted ones of Result.Chunks
	Commit         *Commit       // it makes written data part of a file
	AnnouncesWrite proto.InodeID // a client is about to overwrite this file
	TakesClone     proto.ChunkID // this clone replaces a shared chunk
	Rechains       proto.ChunkID // this chunk gets another chain, or shards; see Result.Chunks[0]
	ByShard        bool          // Rechains names a shard of that chunk

	OpensOrClosesSession bool           // an expiry does not count
	Expires              *ExpireSession // it adds a tombstone
	DropsTombstones      bool

	ChangesQuotas bool     // the limits of QuotaVolume, or what they cover
	QuotaVolume   uint32   // see also Result.Raised
	SplitsVolume  bool     // files may move into the volume of Result.Attr, from the one around it
	ChangesPolicy bool     // perhaps the cluster's default
	Operates      *Operate // it changes what an operator wants
	Restores      bool     // it records a restore from a backup
}

// EntryName names a directory entry.
type EntryName struct {
	Parent proto.InodeID
	Name   []byte
}

// EffectsOf returns the effects that a command has if it succeeds.
func EffectsOf(c Command) Effects {
	if effects := operations[c.Op()].effects; effects != nil {
		return effects(c)
	}
	return Effects{}
}

// Costs returns what a command would add to the quotas, unless it would fail for lack of permission.
// Written data is not included, because clients pay for it with credit.
func (s *State) Costs(c Command) []Cost {
	if costs := operations[c.Op()].costs; costs != nil {
		return costs(c, &s.tables)
	}
	return nil
}

// execute carries out a command that no slot answers.
func (s *State) execute(c Command) Result {
	defer retention{&s.tables}.settle()
	op := c.Op()
	row := &operations[op]
	known, ok := c.(command)
	switch {
	case s.config.ChunkSize == 0 && op != OpInit:
		return Result{Kind: proto.Invalid}
	case !ok || row.create == nil:
		return Result{Kind: proto.NotSupported}
	case !(capacity{&s.tables}).hasRoomFor(c, row):
		return Result{Kind: proto.NoSpace}
	case s.level < row.level.first && !row.level.inApply:
		return Result{Kind: proto.Invalid}
	}
	return known.apply(s)
}

func (t capacity) hasRoomFor(c Command, row *operation) bool {
	if row.room == noRoom || row.room == roomInApply {
		return true
	}
	// The client of a streamed command reported it as done before it heard of Result.Full.
	switch streamed := originOf(c).Slot == StreamSlot; {
	case row.room == peerRoom:
		return t.roomForPeers()
	case row.room == copyRoom, row.room == needsRoomUnlessStreamed && streamed:
		return t.roomForCopies(streamed || row.priority >= essential)
	case streamed:
		return t.room(sparePages / 2)
	}
	return t.room(0)
}

func encode(c command, dst []byte) []byte { return c.fields(codec{data: dst, op: c.Op()}).data }

// Decode reads the payload of a log record back into a command. It keeps nothing of
// payload. Malformed: payload is not what Encode writes, to the last byte.
func Decode(op Op, payload []byte) (Command, error) {
	f := codec{data: payload, op: op, reading: true}
	var privileges proto.Privileges
	if op == OpPrivileged {
		f, privileges = f.privileged()
	}
	var c command
	if create := operations[f.op].create; create != nil {
		c = create()
		f = c.fields(f)
	}
	fromClient, hasHeader := c.(clientCommand)
	switch {
	case c == nil || op == OpPrivileged && !hasHeader:
		return nil, proto.E(proto.Malformed, "decode", "command", "unknown operation code")
	case f.bad || c.Op() != f.op: // such as OpMakeMasked without a umask
		return nil, proto.E(proto.Malformed, "decode", "command", "a field is truncated or out of range")
	case len(f.data) > 0:
		return nil, proto.E(proto.Malformed, "decode", "command", "trailing bytes")
	case hasHeader:
		fromClient.cred().Privileges = privileges
	}
	return c, nil
}
