package meta

import (
	"fmt"
	"slices"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// rule says who may call an RPC.
type rule struct {
	roles []auth.Role
	// openBefore is the phase from which on credentials are required.
	openBefore pb.SecurityPhase
	audited    bool // a success goes to the audit log; refusals always do
}

var (
	fileRoles  = []auth.Role{auth.RoleClient, auth.RoleAdmin}
	viewRoles  = []auth.Role{auth.RoleAdmin, auth.RoleViewer}
	adminRole  = []auth.Role{auth.RoleAdmin}
	keyRoles   = []auth.Role{auth.RoleAdmin, auth.RoleMaster} // a master has the CA's key anyway
	masterRole = []auth.Role{auth.RoleMaster}
	nodeRole   = []auth.Role{auth.RoleChunkserver}
)

const (
	never        = pb.SecurityPhase_PHASE_OPEN
	untilCA      = pb.SecurityPhase_PHASE_SERVERS
	untilClients = pb.SecurityPhase_PHASE_CLIENTS
	untilSecure  = pb.SecurityPhase_PHASE_SECURE
)

var (
	forAll       = rule{auth.Roles, untilSecure, false}
	forFiles     = rule{fileRoles, untilSecure, false}
	forReports   = rule{viewRoles, untilSecure, false}
	forManagers  = rule{fileRoles, untilSecure, true} // the handler calls term.mayManage
	forOperators = rule{adminRole, untilSecure, true}
)

// rules has a row for every RPC. One without a row is refused.
var rules = map[string]rule{
	pb.Master_Session_FullMethodName:            forFiles,
	pb.Master_Lookup_FullMethodName:             forFiles,
	pb.Master_GetAttr_FullMethodName:            forFiles,
	pb.Master_SetAttr_FullMethodName:            forFiles,
	pb.Master_ReadDir_FullMethodName:            forFiles,
	pb.Master_ReadLink_FullMethodName:           forFiles,
	pb.Master_Create_FullMethodName:             forFiles,
	pb.Master_CreateUnnamed_FullMethodName:      forFiles,
	pb.Master_Mkdir_FullMethodName:              forFiles,
	pb.Master_Mknod_FullMethodName:              forFiles,
	pb.Master_Symlink_FullMethodName:            forFiles,
	pb.Master_Link_FullMethodName:               forFiles,
	pb.Master_Unlink_FullMethodName:             forFiles,
	pb.Master_Rmdir_FullMethodName:              forFiles,
	pb.Master_Rename_FullMethodName:             forFiles,
	pb.Master_GetXattr_FullMethodName:           forFiles,
	pb.Master_ListXattr_FullMethodName:          forFiles,
	pb.Master_SetXattr_FullMethodName:           forFiles,
	pb.Master_RemoveXattr_FullMethodName:        forFiles,
	pb.Master_StatFS_FullMethodName:             forFiles,
	pb.Master_Open_FullMethodName:               forFiles,
	pb.Master_Release_FullMethodName:            forFiles,
	pb.Master_SetLock_FullMethodName:            forFiles,
	pb.Master_TestLock_FullMethodName:           forFiles,
	pb.Master_HandLocks_FullMethodName:          forFiles,
	pb.Master_Acquire_FullMethodName:            forFiles,
	pb.Master_Reserve_FullMethodName:            forFiles,
	pb.Master_ChangeBehind_FullMethodName:       forFiles,
	pb.Master_GetChunkLocation_FullMethodName:   forFiles,
	pb.Master_AssignChunk_FullMethodName:        forFiles,
	pb.Master_Commit_FullMethodName:             forFiles,
	pb.Master_Fallocate_FullMethodName:          forFiles,
	pb.Master_ReportChainFailure_FullMethodName: forFiles,
	pb.Master_ReportCorrupt_FullMethodName:      forFiles,
	pb.Master_CopyRange_FullMethodName:          forFiles,
	pb.Recovery_Reclaim_FullMethodName:          forFiles,

	pb.Volumes_MakeVolume_FullMethodName:  forManagers,
	pb.Volumes_SetQuota_FullMethodName:    forManagers,
	pb.Volumes_GetVolume_FullMethodName:   forFiles,
	pb.Volumes_ListVolumes_FullMethodName: forFiles,
	pb.Credit_Borrow_FullMethodName:       forFiles,
	pb.Credit_Return_FullMethodName:       forFiles,

	// Each call that it carries is checked against its own row too.
	pb.Calls_Carry_FullMethodName: forFiles,

	// The rights of chmod apply, within the caller's export.
	pb.Policies_SetPolicy_FullMethodName: {fileRoles, untilSecure, true},
	pb.Policies_GetPolicy_FullMethodName: forFiles,

	pb.SnapshotAdmin_CreateSnapshot_FullMethodName: forManagers,
	pb.SnapshotAdmin_DeleteSnapshot_FullMethodName: forManagers,
	pb.SnapshotAdmin_SetSchedule_FullMethodName:    forManagers,
	pb.SnapshotAdmin_LockVolume_FullMethodName:     forManagers,
	pb.SnapshotAdmin_UnlockVolume_FullMethodName:   forManagers,
	pb.SnapshotAdmin_ListSnapshots_FullMethodName:  forFiles,
	pb.SnapshotDiff_DiffSnapshots_FullMethodName:   forFiles,

	pb.SnapshotAccess_SetSnapshotAccess_FullMethodName: forManagers,

	pb.Restores_CheckQuotas_FullMethodName: forFiles,
	pb.Restores_CopyPolicy_FullMethodName:  forFiles,

	pb.Mirrors_SetMirror_FullMethodName:    forManagers,
	pb.Mirrors_UpdateMirror_FullMethodName: forFiles,
	pb.Mirrors_GetMirrors_FullMethodName:   forFiles,
	pb.Mirrors_PinSnapshot_FullMethodName:  forFiles,
	pb.Mirrors_LocatePaths_FullMethodName:  forFiles,
	pb.Mirrors_DiffChunks_FullMethodName:   forFiles,

	pb.Trash_SetTrash_FullMethodName:   forManagers,
	pb.Trash_PurgeTrash_FullMethodName: forManagers,
	pb.Trash_ListTrash_FullMethodName:  forFiles,
	pb.Trash_Untrash_FullMethodName:    forFiles,
	pb.Trees_RemoveTree_FullMethodName: forFiles,
	pb.Flags_SetFlags_FullMethodName:   forFiles,

	pb.Master_Status_FullMethodName:           forReports,
	pb.Monitor_Activity_FullMethodName:        forReports,
	pb.Master_Operate_FullMethodName:          forOperators,
	pb.Master_Fsck_FullMethodName:             forOperators,
	pb.Monitor_EndSession_FullMethodName:      forOperators,
	pb.Monitor_WebLogin_FullMethodName:        {viewRoles, untilSecure, true},
	pb.Backups_Backup_FullMethodName:          forOperators,
	pb.Backups_WriteOff_FullMethodName:        forOperators,
	pb.Backups_PurgeQuarantine_FullMethodName: forOperators,
	pb.Masters_Remove_FullMethodName:          forOperators,
	pb.Masters_Transfer_FullMethodName:        forOperators,

	pb.Masters_Watch_FullMethodName:  forAll,
	pb.Masters_List_FullMethodName:   forAll,
	pb.Masters_Join_FullMethodName:   {masterRole, untilCA, true},
	pb.Peers_Exchange_FullMethodName: {masterRole, untilSecure, false},
	pb.Peers_Install_FullMethodName:  {masterRole, untilSecure, false},

	pb.Handover_Follow_FullMethodName: {masterRole, untilSecure, false},

	pb.DataNodes_RegisterDataNode_FullMethodName: {nodeRole, untilClients, false},
	pb.DataNodes_Heartbeat_FullMethodName:        {nodeRole, untilSecure, false},
	pb.DataNodes_BlockReport_FullMethodName:      {nodeRole, untilSecure, false},

	// The lobby serves these two as well. They audit themselves, as do the last three below.
	pb.Enrollment_Enroll_FullMethodName: {auth.Roles, never, false},
	pb.Enrollment_Renew_FullMethodName:  {auth.Roles, never, false},

	pb.Security_CreateToken_FullMethodName:      {keyRoles, never, true},
	pb.Security_ListTokens_FullMethodName:       {keyRoles, never, false},
	pb.Security_RevokeToken_FullMethodName:      {keyRoles, never, true},
	pb.Security_ListIdentities_FullMethodName:   {keyRoles, never, false},
	pb.Security_RevokeIdentity_FullMethodName:   {keyRoles, never, true},
	pb.Security_RotateCA_FullMethodName:         {keyRoles, never, false},
	pb.Security_BeginSecuring_FullMethodName:    {nil, untilClients, false},
	pb.Security_ContinueSecuring_FullMethodName: {keyRoles, untilSecure, false},
}

// allows returns nil if a peer, which is nil without credentials, may make the call.
func (r rule) allows(peer *auth.Peer, phase pb.SecurityPhase) error {
	switch {
	case peer == nil && phase < r.openBefore, peer != nil && slices.Contains(r.roles, peer.Role):
		return nil
	case peer == nil && phase == pb.SecurityPhase_PHASE_OPEN:
		return proto.E(proto.NotSupported, "manage identities", "", "this cluster is open and has no identities; 'distrifs secure' converts it")
	case peer == nil:
		return auth.ErrNoCredentials
	case len(r.roles) == 0:
		return proto.E(proto.NotPermitted, "", "", "no identity may make this call")
	}
	needed := r.roles[0]
	if slices.Contains(r.roles[1:], auth.RoleViewer) {
		needed += " or " + auth.RoleViewer
	}
	return proto.E(proto.NotPermitted, "", "", fmt.Sprintf("%q has the role %s, and this needs the role %s", peer.Name, peer.Role, needed))
}
