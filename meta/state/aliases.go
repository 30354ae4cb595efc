package state

import (
	"io"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// The released types.
type (
	Access            = state.Access
	Account           = state.Account
	AdoptShards       = state.AdoptShards
	AnnounceWrite     = state.AnnounceWrite
	AssignChunks      = state.AssignChunks
	AssignShards      = state.AssignShards
	Attr              = state.Attr
	AttrMask          = state.AttrMask
	BeginEpoch        = state.BeginEpoch
	BindSession       = state.BindSession
	Change            = state.Change
	ChangeKind        = state.ChangeKind
	Chunk             = state.Chunk
	Coding            = state.Coding
	Command           = state.Command
	Commit            = state.Commit
	CommitShards      = state.CommitShards
	Config            = state.Config
	CopyChunks        = state.CopyChunks
	Cost              = state.Cost
	CreateSnapshot    = state.CreateSnapshot
	Cred              = state.Cred
	DeleteSnapshot    = state.DeleteSnapshot
	Diff              = state.Diff
	DirEntry          = state.DirEntry
	DropAssigned      = state.DropAssigned
	DropShards        = state.DropShards
	DropTombstones    = state.DropTombstones
	DropTrash         = state.DropTrash
	EndSession        = state.EndSession
	ExpireSession     = state.ExpireSession
	ExpiredInode      = state.ExpiredInode
	Fallocate         = state.Fallocate
	Fate              = state.Fate
	FreeSnapshot      = state.FreeSnapshot
	Header            = state.Header
	Init              = state.Init
	KeyValue          = state.KeyValue
	Layout            = state.Layout
	Link              = state.Link
	Make              = state.Make
	MakeReserved      = state.MakeReserved
	MakeUnnamed       = state.MakeUnnamed
	MakeVolume        = state.MakeVolume
	MarkReserving     = state.MarkReserving
	Memory            = state.Memory
	Mirror            = state.Mirror
	MirrorRole        = state.MirrorRole
	Move              = state.Move
	Named             = state.Named
	NodeInfo          = state.NodeInfo
	Op                = state.Op
	OpenSession       = state.OpenSession
	Operate           = state.Operate
	Origin            = state.Origin
	Payer             = state.Payer
	PolicyJob         = state.PolicyJob
	PutRecords        = state.PutRecords
	RaiseFeatureLevel = state.RaiseFeatureLevel
	Read              = state.Read
	ReadySnapshot     = state.ReadySnapshot
	Reap              = state.Reap
	Records           = state.Records
	RecoverLength     = state.RecoverLength
	RegisterNode      = state.RegisterNode
	RemoveXattr       = state.RemoveXattr
	Rename            = state.Rename
	Reserve           = state.Reserve
	Restamp           = state.Restamp
	Restore           = state.Restore
	RestoreNode       = state.RestoreNode
	Result            = state.Result
	Scope             = state.Scope
	Seal              = state.Seal
	SessionInfo       = state.SessionInfo
	SetAttr           = state.SetAttr
	SetChain          = state.SetChain
	SetFence          = state.SetFence
	SetFlags          = state.SetFlags
	SetFootprint      = state.SetFootprint
	SetMirror         = state.SetMirror
	SetPolicy         = state.SetPolicy
	SetQuota          = state.SetQuota
	SetSchedule       = state.SetSchedule
	SetSilence        = state.SetSilence
	SetSite           = state.SetSite
	SetTrash          = state.SetTrash
	SetVolumeLock     = state.SetVolumeLock
	SetXattr          = state.SetXattr
	Shard             = state.Shard
	Silence           = state.Silence
	Snapshot          = state.Snapshot
	SnapshotInfo      = state.SnapshotInfo
	SnapshotPhase     = state.SnapshotPhase
	SnapshotSpace     = state.SnapshotSpace
	State             = state.State
	Stats             = state.Stats
	TakeClone         = state.TakeClone
	Time              = state.Time
	Timeouts          = state.Timeouts
	Tombstone         = state.Tombstone
	TrashEntry        = state.TrashEntry
	TrashID           = state.TrashID
	TrashQuery        = state.TrashQuery
	TrashSetting      = state.TrashSetting
	Tree              = state.Tree
	Unlink            = state.Unlink
	Unseal            = state.Unseal
	Untrash           = state.Untrash
	Usage             = state.Usage
	Volume            = state.Volume
	VolumeSet         = state.VolumeSet
)

// The released constants.
const (
	Added               = state.Added
	Decommission        = state.Decommission
	DropCapability      = state.DropCapability
	DropSetIDs          = state.DropSetIDs
	Freed               = state.Freed
	KnownPrivileges     = state.KnownPrivileges
	Live                = state.Live
	Maintenance         = state.Maintenance
	MaxAddress          = state.MaxAddress
	MaxAssign           = state.MaxAssign
	MaxChain            = state.MaxChain
	MaxEpochs           = state.MaxEpochs
	MaxExpiredInodes    = state.MaxExpiredInodes
	MaxFileSize         = state.MaxFileSize
	MaxInodes           = state.MaxInodes
	MaxLimit            = state.MaxLimit
	MaxLinks            = state.MaxLinks
	MaxMirrorRound      = state.MaxMirrorRound
	MaxMirrorText       = state.MaxMirrorText
	MaxMirrors          = state.MaxMirrors
	MaxNodes            = state.MaxNodes
	MaxPolicies         = state.MaxPolicies
	MaxPolicyJobs       = state.MaxPolicyJobs
	MaxQuotas           = state.MaxQuotas
	MaxRecordKey        = state.MaxRecordKey
	MaxRecordValue      = state.MaxRecordValue
	MaxRecords          = state.MaxRecords
	MaxRestamp          = state.MaxRestamp
	MaxSchedules        = state.MaxSchedules
	MaxSessions         = state.MaxSessions
	MaxSlots            = state.MaxSlots
	MaxSnapshotRule     = state.MaxSnapshotRule
	MaxSnapshots        = state.MaxSnapshots
	MaxTombstones       = state.MaxTombstones
	MaxTrashBatch       = state.MaxTrashBatch
	MaxTrashEntries     = state.MaxTrashEntries
	MaxTrashKeep        = state.MaxTrashKeep
	MaxVolumeInodes     = state.MaxVolumeInodes
	MaxVolumeLocks      = state.MaxVolumeLocks
	MaxVolumeSchedules  = state.MaxVolumeSchedules
	MaxVolumeSnapshots  = state.MaxVolumeSnapshots
	MaxVolumes          = state.MaxVolumes
	MaxXattrList        = state.MaxXattrList
	MaxXattrTotal       = state.MaxXattrTotal
	MaxXattrValue       = state.MaxXattrValue
	MirrorNone          = state.MirrorNone
	MirrorPromoted      = state.MirrorPromoted
	MirrorPromoting     = state.MirrorPromoting
	MirrorRule          = state.MirrorRule
	MirrorSource        = state.MirrorSource
	MirrorTarget        = state.MirrorTarget
	Modified            = state.Modified
	NeverIssued         = state.NeverIssued
	OpAccess            = state.OpAccess
	OpAdoptShards       = state.OpAdoptShards
	OpAnnounceWrite     = state.OpAnnounceWrite
	OpAssignChunks      = state.OpAssignChunks
	OpAssignShards      = state.OpAssignShards
	OpBeginEpoch        = state.OpBeginEpoch
	OpBindSession       = state.OpBindSession
	OpCommit            = state.OpCommit
	OpCommitBlocks      = state.OpCommitBlocks
	OpCommitGrowing     = state.OpCommitGrowing
	OpCommitShards      = state.OpCommitShards
	OpCopyChunks        = state.OpCopyChunks
	OpCreateSnapshot    = state.OpCreateSnapshot
	OpDeleteSnapshot    = state.OpDeleteSnapshot
	OpDropAssigned      = state.OpDropAssigned
	OpDropShards        = state.OpDropShards
	OpDropTombstones    = state.OpDropTombstones
	OpDropTrash         = state.OpDropTrash
	OpEndSession        = state.OpEndSession
	OpExpireSession     = state.OpExpireSession
	OpFallocate         = state.OpFallocate
	OpFallocateCounted  = state.OpFallocateCounted
	OpFreeSnapshot      = state.OpFreeSnapshot
	OpInit              = state.OpInit
	OpLink              = state.OpLink
	OpMake              = state.OpMake
	OpMakeMasked        = state.OpMakeMasked
	OpMakeReserved      = state.OpMakeReserved
	OpMakeUnnamed       = state.OpMakeUnnamed
	OpMakeVolume        = state.OpMakeVolume
	OpMarkReserving     = state.OpMarkReserving
	OpOpenSession       = state.OpOpenSession
	OpOperate           = state.OpOperate
	OpPrivileged        = state.OpPrivileged
	OpPutRecords        = state.OpPutRecords
	OpRaiseFeatureLevel = state.OpRaiseFeatureLevel
	OpReadySnapshot     = state.OpReadySnapshot
	OpReap              = state.OpReap
	OpRecoverLength     = state.OpRecoverLength
	OpRegisterNode      = state.OpRegisterNode
	OpRemoveXattr       = state.OpRemoveXattr
	OpRename            = state.OpRename
	OpRenameWhiteout    = state.OpRenameWhiteout
	OpReserve           = state.OpReserve
	OpReserveFor        = state.OpReserveFor
	OpReserveIn         = state.OpReserveIn
	OpRestamp           = state.OpRestamp
	OpRestore           = state.OpRestore
	OpRestoreNode       = state.OpRestoreNode
	OpSeal              = state.OpSeal
	OpSetAttr           = state.OpSetAttr
	OpSetChain          = state.OpSetChain
	OpSetFence          = state.OpSetFence
	OpSetFlags          = state.OpSetFlags
	OpSetFootprint      = state.OpSetFootprint
	OpSetMirror         = state.OpSetMirror
	OpSetPolicy         = state.OpSetPolicy
	OpSetQuota          = state.OpSetQuota
	OpSetSchedule       = state.OpSetSchedule
	OpSetSilence        = state.OpSetSilence
	OpSetSite           = state.OpSetSite
	OpSetTimeouts       = state.OpSetTimeouts
	OpSetTrash          = state.OpSetTrash
	OpSetVolumeLock     = state.OpSetVolumeLock
	OpSetXattr          = state.OpSetXattr
	OpTakeClone         = state.OpTakeClone
	OpUnlink            = state.OpUnlink
	OpUnseal            = state.OpUnseal
	OpUntrash           = state.OpUntrash
	Rebalance           = state.Rebalance
	Removed             = state.Removed
	ScopeGroup          = state.ScopeGroup
	ScopeUser           = state.ScopeUser
	ScopeVolume         = state.ScopeVolume
	SetAtime            = state.SetAtime
	SetAtimeNow         = state.SetAtimeNow
	SetGID              = state.SetGID
	SetMode             = state.SetMode
	SetMtime            = state.SetMtime
	SetMtimeNow         = state.SetMtimeNow
	SetOpened           = state.SetOpened
	SetSize             = state.SetSize
	SetUID              = state.SetUID
	SnapshotDeleted     = state.SnapshotDeleted
	SnapshotFreeing     = state.SnapshotFreeing
	SnapshotPending     = state.SnapshotPending
	SnapshotReady       = state.SnapshotReady
	StreamSlot          = state.StreamSlot
)

// New returns a state that is empty until Init is applied.
func New() *State { return state.New() }

// Load reads a checkpoint.
func Load(r io.Reader) (*State, error) { return state.Load(r) }

// Record returns a command as it is logged.
func Record(c Command) (Op, []byte) { return state.Record(c) }

// Decode reads the payload of a log record back into a command.
func Decode(op Op, payload []byte) (Command, error) { return state.Decode(op, payload) }

// SessionOf returns the session that sent a command, or 0 for one of the master's own.
func SessionOf(c Command) proto.SessionID { return state.SessionOf(c) }

// CheckSnapshotName says why a name cannot be that of a snapshot.
func CheckSnapshotName(name string) error { return state.CheckSnapshotName(name) }

// NewSnapshotSpace begins to measure the data that only one snapshot holds.
func NewSnapshotSpace(id proto.SnapshotID) *SnapshotSpace { return state.NewSnapshotSpace(id) }
