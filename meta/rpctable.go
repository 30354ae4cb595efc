package meta

import (
	"context"
	"fmt"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/meta/internal/access"
	"github.com/distrifs/distrifs/meta/internal/mirror"
	"github.com/distrifs/distrifs/meta/internal/quota"
	"github.com/distrifs/distrifs/meta/internal/trash"
	"github.com/distrifs/distrifs/meta/internal/treeremoval"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// rpc describes one RPC. The rows have no field names, so a row that omits a part does not compile.
// rpctable_test.go checks the parts against the protobuf descriptors.
type rpc struct {
	rule             // who may call it (roles.go)
	audit auditRule  // what the audit log and the events say of it (actions.go)
	call  *unaryCall // its handler, confinement and chunk tokens (serve.go, rpcrules.go)
}

// ownServer marks an RPC that only a hand-written server handles (server.go), because it is a stream
// or does not wait until the term serves clients. It is not confined and gets no chunk tokens.
var ownServer *unaryCall

// rpcs has a row for every RPC. An RPC without a row is refused.
var rpcs = map[string]rpc{
	// The two streams confine each message themselves; see package access.
	pb.Master_Session_FullMethodName:      {forFiles, notAudited, ownServer},
	pb.Master_ChangeBehind_FullMethodName: {forFiles, notAudited, ownServer},

	pb.Master_Lookup_FullMethodName: {forFiles, notAudited,
		clientCall((*term).Lookup, anonymous, "look up", entrySubject, attrChunks,
			func(s scope, q *pb.LookupRequest) use { return s.Entry(&q.Parent, &q.Name).Reads() })},
	pb.Master_GetAttr_FullMethodName: {forFiles, notAudited,
		clientCall((*term).GetAttr, anonymous, "get attributes of", inodeSubject, attrChunks,
			func(s scope, q *pb.GetAttrRequest) use { return s.Inode(&q.Inode).Reads() })},
	pb.Master_SetAttr_FullMethodName: {forFiles, notAudited,
		clientCall((*term).SetAttr, atMostOnce, "set attributes of", inodeSubject, attrChunks,
			func(s scope, q *pb.SetAttrRequest) use { return s.Inode(&q.Inode).Writes() })},
	pb.Master_ReadDir_FullMethodName: {forFiles, notAudited,
		clientCall((*term).ReadDir, anonymous, "read directory", inodeSubject, listedChunks, access.Scope.ReadDir)},
	pb.Master_ReadLink_FullMethodName: {forFiles, notAudited,
		clientCall((*term).ReadLink, anonymous, "read link", inodeSubject, noChunks,
			func(s scope, q *pb.ReadLinkRequest) use { return s.Inode(&q.Inode).Reads() })},
	pb.Master_Create_FullMethodName: {forFiles, notAudited,
		clientCall((*term).Create, atMostOnce, "create", entrySubject, createChunks,
			func(s scope, q *pb.CreateRequest) use { return s.Entry(&q.Parent, &q.Name).Writes() })},
	pb.Master_CreateUnnamed_FullMethodName: {forFiles, notAudited,
		clientCall((*term).CreateUnnamed, atMostOnce, "create unnamed file",
			func(_ context.Context, q *pb.CreateUnnamedRequest) string {
				return "in " + wire.InodeName(q.Parent)
			}, createChunks,
			func(s scope, q *pb.CreateUnnamedRequest) use { return s.Inode(&q.Parent).Writes() })},
	pb.Master_Mkdir_FullMethodName: {forFiles, notAudited,
		clientCall((*term).Mkdir, atMostOnce, "mkdir", entrySubject, attrChunks,
			func(s scope, q *pb.MkdirRequest) use { return s.Entry(&q.Parent, &q.Name).Writes() })},
	pb.Master_Mknod_FullMethodName: {forFiles, notAudited,
		termCall((*term).Mknod, attrChunks,
			func(s scope, q *pb.MknodRequest) use { return s.Entry(&q.Parent, &q.Name).Writes() })},
	pb.Master_Symlink_FullMethodName: {forFiles, notAudited,
		clientCall((*term).Symlink, atMostOnce, "symlink", entrySubject, attrChunks,
			func(s scope, q *pb.SymlinkRequest) use { return s.Entry(&q.Parent, &q.Name).Writes() })},
	pb.Master_Link_FullMethodName: {forFiles, notAudited,
		clientCall((*term).Link, atMostOnce, "link", entrySubject, attrChunks,
			func(s scope, q *pb.LinkRequest) use { return s.Inode(&q.Inode).Entry(&q.Parent, &q.Name).Writes() })},
	pb.Master_Unlink_FullMethodName: {forFiles, notAudited,
		clientCall((*term).Unlink, atMostOnce, "unlink", entrySubject, noChunks,
			func(s scope, q *pb.UnlinkRequest) use { return s.Entry(&q.Parent, &q.Name).Writes() })},
	pb.Master_Rmdir_FullMethodName: {forFiles, notAudited,
		clientCall((*term).Rmdir, atMostOnce, "rmdir", entrySubject, noChunks,
			func(s scope, q *pb.UnlinkRequest) use { return s.Entry(&q.Parent, &q.Name).Writes() })},
	pb.Master_Rename_FullMethodName: {forFiles, notAudited,
		clientCall((*term).Rename, atMostOnce, "rename",
			func(_ context.Context, q *pb.RenameRequest) string {
				return wire.EntryName(q.Parent, q.Name) + " to " + wire.EntryName(q.NewParent, q.NewName)
			}, renameChunks,
			func(s scope, q *pb.RenameRequest) use {
				return s.Entry(&q.Parent, &q.Name).Entry(&q.NewParent, &q.NewName).Writes()
			})},
	pb.Master_GetXattr_FullMethodName: {forFiles, notAudited,
		clientCall((*term).GetXattr, anonymous, "get attribute of", inodeSubject, noChunks,
			func(s scope, q *pb.GetXattrRequest) use { return s.Inode(&q.Inode).Reads() })},
	pb.Master_ListXattr_FullMethodName: {forFiles, notAudited,
		clientCall((*term).ListXattr, anonymous, "list attributes of", inodeSubject, noChunks,
			func(s scope, q *pb.GetAttrRequest) use { return s.Inode(&q.Inode).Reads() })},
	pb.Master_SetXattr_FullMethodName: {forFiles, notAudited,
		clientCall((*term).SetXattr, atMostOnce, "set attribute of", inodeSubject, attrChunks,
			func(s scope, q *pb.SetXattrRequest) use { return s.Inode(&q.Inode).Writes() })},
	pb.Master_RemoveXattr_FullMethodName: {forFiles, notAudited,
		clientCall((*term).RemoveXattr, atMostOnce, "remove attribute of", inodeSubject, attrChunks,
			func(s scope, q *pb.RemoveXattrRequest) use { return s.Inode(&q.Inode).Writes() })},
	pb.Master_StatFS_FullMethodName: {forFiles, notAudited,
		clientCall((*term).StatFS, anonymous, "stat filesystem", noSubject, noChunks, access.Scope.StatFS)},
	pb.Master_Open_FullMethodName: {forFiles, notAudited,
		clientCall((*term).Open, atMostOnce, "open", inodeSubject, openChunks, access.Scope.Open)},
	pb.Master_Release_FullMethodName: {forFiles, notAudited,
		clientCall((*term).Release, atMostOnce, "release", noSubject, noChunks, access.Scope.Release)},
	pb.Master_SetLock_FullMethodName: {forFiles, notAudited,
		clientCall((*term).SetLock, atMostOnce, "lock", lockSubject, lockChunks,
			func(s scope, q *pb.SetLockRequest) use { return s.Lock(q.Lock).Reads() })},
	pb.Master_TestLock_FullMethodName: {forFiles, notAudited,
		clientCall((*term).TestLock, inSession, "test lock", lockSubject, noChunks,
			func(s scope, q *pb.TestLockRequest) use { return s.Lock(q.Lock).Reads() })},
	pb.Master_HandLocks_FullMethodName: {forFiles, notAudited,
		clientCall((*term).HandLocks, inSession, "hand over locks", noSubject, noChunks, access.Scope.HandLocks)},
	pb.Master_Acquire_FullMethodName: {forFiles, notAudited,
		termCall((*term).Acquire, acquiredChunks, access.Scope.Acquire)},
	pb.Master_Reserve_FullMethodName: {forFiles, notAudited,
		clientCall((*term).Reserve, inSession, "reserve",
			func(_ context.Context, q *pb.ReserveRequest) string {
				return fmt.Sprintf("%d files and %d others", q.Files, q.Others)
			}, reservedChunks, onlyWrites)},
	pb.Master_GetChunkLocation_FullMethodName: {forFiles, notAudited,
		clientCall((*term).GetChunkLocation, anonymous, "locate chunks of", inodeSubject, locatedChunks,
			func(s scope, q *pb.GetChunkLocationRequest) use { return s.Inode(&q.Inode).Reads() })},
	pb.Master_AssignChunk_FullMethodName: {forFiles, notAudited,
		clientCall((*term).AssignChunk, atMostOnce, "assign chunks to", inodeSubject, locatedChunks,
			func(s scope, q *pb.AssignChunkRequest) use { return s.Inode(&q.Inode).Writes() })},
	pb.Master_Commit_FullMethodName: {forFiles, notAudited,
		clientCall((*term).Commit, atMostOnce, "commit", inodeSubject, attrChunks,
			func(s scope, q *pb.CommitRequest) use { return s.Inode(&q.Inode).Writes() })},
	pb.Master_Fallocate_FullMethodName: {forFiles, notAudited,
		clientCall((*term).Fallocate, atMostOnce, "fallocate", inodeSubject, attrChunks,
			func(s scope, q *pb.FallocateRequest) use { return s.Inode(&q.Inode).Writes() })},
	pb.Master_ReserveSpace_FullMethodName: {forFiles, notAudited,
		clientCall((*term).ReserveSpace, inSession, "reserve space for", inodeSubject, noChunks, access.Scope.ReserveSpace)},
	pb.Master_ReportChainFailure_FullMethodName: {forFiles, notAudited,
		clientCall((*term).ReportChainFailure, inSession, "replace chain of",
			func(_ context.Context, q *pb.ReportChainFailureRequest) string {
				return fmt.Sprintf("chunk %v version %d", proto.ChunkID(q.Chunk), q.Version)
			}, replacedChunk, access.Scope.ReportChainFailure)},
	pb.Master_ReportCorrupt_FullMethodName: {forFiles, notAudited,
		clientCall((*term).ReportCorrupt, inSession, "report corrupt replica of",
			func(_ context.Context, q *pb.ReportCorruptRequest) string {
				return fmt.Sprintf("chunk %v", proto.ChunkID(q.Chunk))
			}, noChunks, access.Scope.ReportCorrupt)},
	pb.Master_CopyRange_FullMethodName: {forFiles, notAudited,
		clientCall((*term).CopyRange, atMostOnce, "copy chunks to", targetSubject, noChunks,
			func(s scope, q *pb.CopyRangeRequest) use { return s.Inode(&q.From).Inode(&q.To).Writes() })},
	pb.Syncs_ReportSyncs_FullMethodName: {forFiles, notAudited,
		clientCall((*term).reportSyncs, anonymous, "report syncs", noSubject, noChunks, access.Scope.ReportSyncs)},
	pb.Syncs_PushSize_FullMethodName: {forFiles, notAudited,
		clientCall((*term).pushSize, inSession, "push the size of", inodeSubject, noChunks,
			func(s scope, q *pb.PushSizeRequest) use { return s.Inode(&q.Inode).Writes() })},
	pb.Recovery_Reclaim_FullMethodName: {forFiles, notAudited,
		clientCall((*term).Reclaim, inSession, "reclaim",
			func(_ context.Context, q *pb.ReclaimRequest) string {
				return wire.InodeName(q.Inode) + " of " + wire.SessionName(proto.SessionID(q.Expired))
			}, noChunks, access.Scope.Reclaim)},

	// A handler that needs the right to manage volumes checks it with Call.MayManage.
	pb.Volumes_MakeVolume_FullMethodName: {forFiles, onPath("create", "created", "the volume"),
		clientCall((*term).createVolume, anonymous, "make a volume of", pathSubject, noChunks, onlyReads)},
	pb.Volumes_SetQuota_FullMethodName: {forFiles, from(describeQuota),
		clientCall((*term).setQuota, anonymous, "set a quota on", pathSubject, noChunks, onlyWrites)},
	pb.Volumes_GetVolume_FullMethodName: {forFiles, notAudited,
		clientCall((*term).getVolume, anonymous, "get the volume of", pathSubject, noChunks, onlyReads)},
	pb.Volumes_ListVolumes_FullMethodName: {forFiles, notAudited,
		clientCall((*term).listVolumes, anonymous, "list the volumes in", pathSubject, noChunks, onlyReads)},
	pb.Spaces_ReportSpace_FullMethodName: {forFiles, notAudited,
		clientCall((*term).reportSpace, anonymous, "report the space of", pathSubject, noChunks, onlyReads)},
	pb.Dissolutions_DissolveVolume_FullMethodName: {forFiles, from(describeDissolution),
		clientCall((*term).dissolveVolume, anonymous, "dissolve", pathSubject, noChunks, onlyWrites)},
	pb.Credit_Borrow_FullMethodName: {forFiles, notAudited,
		clientCall(via(quotasOf, (*quota.Lender).Borrow), inSession, "write to", inodeSubject, noChunks,
			func(s scope, q *pb.BorrowRequest) use { return s.Inode(&q.Inode).Writes() })},
	pb.Credit_Return_FullMethodName: {forFiles, notAudited,
		clientCall((*term).returnCredit, inSession, "return credit", noSubject, noChunks, onlyReads)},

	// Each call that it carries is checked against its own row too.
	pb.Calls_Carry_FullMethodName: {forFiles, notAudited, ownServer},

	// The rights of chmod apply, within the caller's export.
	pb.Policies_SetPolicy_FullMethodName: {forFiles, from(describePolicy),
		clientCall((*term).setPolicy, anonymous, "set policy of", pathSubject, noChunks, onlyWrites)},
	pb.Policies_GetPolicy_FullMethodName: {forFiles, notAudited,
		clientCall((*term).getPolicy, anonymous, "get policy of", pathSubject, noChunks, onlyReads)},

	pb.SnapshotAdmin_CreateSnapshot_FullMethodName: {forFiles, from(describeNewSnapshot),
		clientCall((*term).createSnapshot, anonymous, "take a snapshot of", pathSubject, noChunks, onlyWrites)},
	pb.SnapshotAdmin_DeleteSnapshot_FullMethodName: {forFiles, from(describeDeletedSnapshot),
		clientCall((*term).deleteSnapshot, anonymous, "delete a snapshot of", pathSubject, noChunks, onlyWrites)},
	pb.SnapshotAdmin_SetSchedule_FullMethodName: {forFiles, onPath("change", "changed", "the snapshot schedule of"),
		clientCall((*term).setSchedule, anonymous, "schedule snapshots of", pathSubject, noChunks, onlyWrites)},
	pb.SnapshotAdmin_LockVolume_FullMethodName: {forFiles, from(describeLock),
		clientCall((*term).lockVolume, inSession, "lock", pathSubject, noChunks, onlyWrites)},
	pb.SnapshotAdmin_UnlockVolume_FullMethodName: {forFiles, from(describeUnlock),
		clientCall((*term).unlockVolume, inSession, "unlock",
			func(_ context.Context, q *pb.UnlockVolumeRequest) string {
				return fmt.Sprint("volume ", q.Volume)
			}, noChunks, onlyWrites)},
	pb.SnapshotAdmin_ListSnapshots_FullMethodName: {forFiles, notAudited,
		clientCall((*term).listSnapshots, anonymous, "list the snapshots of", pathSubject, noChunks, onlyReads)},
	pb.SnapshotDiff_DiffSnapshots_FullMethodName: {forFiles, notAudited,
		clientCall((*term).diffSnapshots, anonymous, "compare snapshots of", pathSubject, noChunks, onlyReads)},

	pb.Schedules_SetScheduleAt_FullMethodName: {forFiles, onPath("change", "changed", "the snapshot schedule of"),
		clientCall((*term).setScheduleAt, anonymous, "schedule snapshots of", pathSubject, noChunks, onlyWrites)},

	pb.SnapshotAccess_SetSnapshotAccess_FullMethodName: {forFiles, from(describeSnapshotAccess),
		clientCall((*term).setSnapshotAccess, anonymous, "set the access to the snapshots of", pathSubject, noChunks, onlyWrites)},

	pb.Restores_CheckQuotas_FullMethodName: {forFiles, notAudited,
		clientCall((*term).checkQuotas, anonymous, "check the quotas of", pathSubject, noChunks, onlyWrites)},
	pb.Restores_CopyPolicy_FullMethodName: {forFiles, notAudited,
		clientCall((*term).copyPolicy, anonymous, "copy a policy to", targetSubject, noChunks,
			func(s scope, q *pb.CopyPolicyRequest) use { return s.Inode(&q.From).Inode(&q.To).Writes() })},

	pb.Mirrors_SetMirror_FullMethodName: {forFiles, from(describeMirror),
		clientCall(via(mirrorsOf, (*mirror.Service).Set), inSession, "record the mirror of", pathSubject, noChunks, onlyWrites)},
	pb.Mirrors_UpdateMirror_FullMethodName: {forFiles, notAudited,
		clientCall(via(mirrorsOf, (*mirror.Service).Update), inSession, "record the mirror of", pathSubject, noChunks, onlyWrites)},
	pb.Mirrors_GetMirrors_FullMethodName: {forFiles, notAudited,
		clientCall(via(mirrorsOf, (*mirror.Service).Get), anonymous, "mirror", pathSubject, noChunks, onlyReads)},
	pb.Mirrors_PinSnapshot_FullMethodName: {forFiles, notAudited,
		clientCall(via(mirrorsOf, (*mirror.Service).PinSnapshot), inSession, "pin a snapshot of", pathSubject, noChunks, onlyWrites)},
	pb.Mirrors_LocatePaths_FullMethodName: {forFiles, notAudited,
		clientCall(via(mirrorsOf, (*mirror.Service).LocatePaths), anonymous, "look into a snapshot of", pathSubject, noChunks, onlyReads)},
	pb.Losses_ListLost_FullMethodName: {forFiles, notAudited,
		clientCall(via(mirrorsOf, (*mirror.Service).ListLost), anonymous, "look for lost data in", pathSubject, noChunks, onlyReads)},
	pb.Mirrors_DiffChunks_FullMethodName: {forFiles, notAudited,
		clientCall(via(mirrorsOf, (*mirror.Service).DiffChunks), anonymous, "compare snapshots of", pathSubject, noChunks, onlyReads)},
	pb.Reflinks_ListReflinks_FullMethodName: {forFiles, notAudited,
		clientCall(via(mirrorsOf, (*mirror.Service).ListReflinks), anonymous, "list the reflinks of", pathSubject, noChunks, onlyReads)},
	pb.Reflinks_FindReflinks_FullMethodName: {forFiles, notAudited,
		clientCall(via(mirrorsOf, (*mirror.Service).FindReflinks), anonymous, "find the reflinks of", pathSubject, noChunks, onlyReads)},

	pb.Trash_SetTrash_FullMethodName: {forFiles, onPath("change", "changed", "the trash of"),
		clientCall(via(trashOf, (*trash.Service).Set), anonymous, "set the trash of", pathSubject, noChunks, onlyWrites)},
	pb.Trash_PurgeTrash_FullMethodName: {forFiles, onJob("purge", "purged", "the trash of"),
		clientCall(via(trashOf, (*trash.Service).Purge), anonymous, "purge the trash of", trashSubject, noChunks,
			func(s scope, q *pb.PurgeTrashRequest) use { return s.TrashPlace(q.Place).Writes() })},
	pb.Trash_ListTrash_FullMethodName: {forFiles, notAudited,
		clientCall(via(trashOf, (*trash.Service).List), anonymous, "list the trash of", trashSubject, noChunks,
			func(s scope, q *pb.ListTrashRequest) use { return s.TrashPlace(q.Place).Reads() })},
	pb.Trash_Untrash_FullMethodName: {forFiles, from(describeUntrash),
		clientCall(via(trashOf, (*trash.Service).Untrash), anonymous, "restore", fromTrash, noChunks, access.Scope.Untrash)},
	pb.Trees_RemoveTree_FullMethodName: {forFiles, onJob("remove", "removed", "the volume"),
		clientCall(via(treesOf, (*treeremoval.Service).Step), anonymous, "remove", entrySubject, noChunks,
			func(s scope, q *pb.RemoveTreeRequest) use { return s.Entry(&q.Parent, &q.Name).Writes() })},
	pb.Flags_SetFlags_FullMethodName: {forFiles, notAudited,
		clientCall((*term).setFlags, anonymous, "set the flags of", inodeSubject, noChunks,
			func(s scope, q *pb.SetFlagsRequest) use { return s.Inode(&q.Inode).Writes() })},

	pb.Previews_PreviewLoss_FullMethodName: {forFiles, notAudited,
		clientCall((*term).previewLoss, anonymous, "change", pathSubject, noChunks, onlyWrites)},
	pb.Previews_PreviewUntrash_FullMethodName: {forFiles, notAudited,
		clientCall(via(trashOf, (*trash.Service).PreviewUntrash), anonymous, "restore", fromTrash, noChunks, access.Scope.Untrash)},

	pb.SelfService_Inspect_FullMethodName: {forFiles, notAudited,
		clientCall((*term).inspect, anonymous, "inspect", trashSubject, noChunks,
			func(s scope, q *pb.InspectRequest) use { return s.TrashPlace(q.Place).Reads() })},
	pb.SelfService_UntrashBelow_FullMethodName: {forFiles, from(describeUntrash),
		clientCall(via(trashOf, (*trash.Service).UntrashBelow), anonymous, "restore", fromTrash, noChunks, access.Scope.Untrash)},
	pb.SelfService_PurgeOwn_FullMethodName: {forFiles, from(describeOwnPurge),
		clientCall(via(trashOf, (*trash.Service).PurgeOwn), anonymous, "purge the trash of", trashSubject, noChunks,
			func(s scope, q *pb.PurgeTrashRequest) use { return s.TrashPlace(q.Place).Writes() })},

	pb.Master_Status_FullMethodName:    {forReports, notAudited, ownServer},
	pb.Monitor_Activity_FullMethodName: {forReports, notAudited, ownServer},
	pb.Master_Operate_FullMethodName: {forOperators, from(describeOperation),
		termCall((*term).Operate, noChunks, notInExports)},
	pb.Master_Fsck_FullMethodName:             {forOperators, from(describeFsck), ownServer},
	pb.Monitor_EndSession_FullMethodName:      {forOperators, from(describeEndedSession), ownServer},
	pb.Monitor_WebLogin_FullMethodName:        {forReports, always("get", "got", "a link to the web page"), ownServer},
	pb.Backups_Backup_FullMethodName:          {forOperators, always("start", "started", "a backup"), ownServer},
	pb.Backups_WriteOff_FullMethodName:        {forOperators, from(describeWriteOff), ownServer},
	pb.Backups_PurgeQuarantine_FullMethodName: {forOperators, from(describePurge), ownServer},
	pb.Masters_Remove_FullMethodName:          {forOperators, naming("remove", "removed", "the master", (*pb.RemoveMasterRequest).GetAddress), ownServer},
	pb.Masters_Transfer_FullMethodName:        {forOperators, naming("transfer", "transferred", "the leadership to", (*pb.TransferLeaderRequest).GetAddress), ownServer},

	// Top checks itself that only administrators get users, processes and paths.
	pb.Diagnosis_Top_FullMethodName:          {forReports, notAudited, ownServer},
	pb.Diagnosis_LimitSession_FullMethodName: {forOperators, from(describeLimit), ownServer},
	pb.Inquiries_ListLocks_FullMethodName:    {forOperators, noEvent, ownServer},
	pb.Inquiries_FindFiles_FullMethodName:    {forOperators, noEvent, ownServer},
	pb.Disks_DecommissionDisk_FullMethodName: {forOperators, from(describeDrain),
		termCall((*term).decommissionDisk, noChunks, notInExports)},

	pb.Masters_Watch_FullMethodName:  {forAll, notAudited, ownServer},
	pb.Masters_List_FullMethodName:   {forAll, notAudited, ownServer},
	pb.Masters_Join_FullMethodName:   {rule{masterRole, untilCA}, noEvent, ownServer},
	pb.Peers_Exchange_FullMethodName: {forMasters, notAudited, ownServer},
	pb.Peers_Install_FullMethodName:  {forMasters, notAudited, ownServer},

	pb.Handover_Follow_FullMethodName: {forMasters, notAudited, ownServer},

	pb.DataNodes_RegisterDataNode_FullMethodName: {rule{nodeRole, untilClients}, notAudited, ownServer},
	pb.DataNodes_Heartbeat_FullMethodName:        {forChunkservers, notAudited, ownServer},
	pb.DataNodes_BlockReport_FullMethodName: {forChunkservers, notAudited,
		termCall((*term).blockReport, noChunks, notInExports)},

	// The lobby serves these two as well. They audit themselves, as do the last three below.
	pb.Enrollment_Enroll_FullMethodName: {rule{auth.Roles, never}, notAudited, ownServer},
	pb.Setup_Preflight_FullMethodName:   {rule{auth.Roles, never}, notAudited, ownServer},
	pb.Enrollment_Renew_FullMethodName:  {rule{auth.Roles, never}, notAudited, ownServer},

	pb.Security_CreateToken_FullMethodName:      {forKeyHolders, from(describeToken), ownServer},
	pb.Security_ListTokens_FullMethodName:       {forKeyHolders, notAudited, ownServer},
	pb.Security_RevokeToken_FullMethodName:      {forKeyHolders, naming("revoke", "revoked", "the join token", (*pb.RevokeRequest).GetName), ownServer},
	pb.Security_ListIdentities_FullMethodName:   {forKeyHolders, notAudited, ownServer},
	pb.Security_RevokeIdentity_FullMethodName:   {forKeyHolders, naming("revoke", "revoked", "the identity", (*pb.RevokeRequest).GetName), ownServer},
	pb.Security_RotateCA_FullMethodName:         {forKeyHolders, notAudited, ownServer},
	pb.Security_BeginSecuring_FullMethodName:    {rule{nil, untilClients}, notAudited, ownServer},
	pb.Security_ContinueSecuring_FullMethodName: {rule{keyRoles, untilSecure}, notAudited, ownServer},
}
