package meta

import (
	"context"
	"fmt"

	"github.com/distrifs/distrifs/meta/internal/access"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto/pb"
)

// This file has the parts that several rows of rpctable.go share.

type (
	scope = access.Scope
	use   = access.Use

	inodeRequest interface{ GetInode() uint64 }
	entryRequest interface {
		GetParent() uint64
		GetName() []byte
	}
)

// A subject names what a request is about, for its errors.

func noSubject[Q any](context.Context, Q) string { return "" }

func inodeSubject[Q inodeRequest](_ context.Context, q Q) string { return wire.InodeName(q.GetInode()) }

func entrySubject[Q entryRequest](_ context.Context, q Q) string {
	return wire.EntryName(q.GetParent(), q.GetName())
}

func targetSubject[Q interface{ GetTo() uint64 }](_ context.Context, q Q) string {
	return wire.InodeName(q.GetTo())
}

func lockSubject[Q interface{ GetLock() *pb.Lock }](_ context.Context, q Q) string {
	return wire.InodeName(q.GetLock().GetInode())
}

func pathSubject[Q pathRequest](ctx context.Context, q Q) string {
	return fmt.Sprintf("%.300q", clusterPath(ctx, q))
}

func trashSubject[Q interface{ GetPlace() *pb.TrashPlace }](_ context.Context, q Q) string {
	return fmt.Sprintf("%.300q", q.GetPlace().GetPath())
}

func fromTrash(context.Context, *pb.UntrashRequest) string { return "from the trash" }

// These confine requests that name no inode. A path needs no rewriting, because its lookup starts
// at the root of the export.

func onlyReads[Q any](s scope, _ Q) use    { return s.Reads() }
func onlyWrites[Q any](s scope, _ Q) use   { return s.Writes() }
func notInExports[Q any](s scope, _ Q) use { return s.Refuses() }

// These pass the chunk locations in a reply to the issuer of tokens.

func noChunks[Q, R any](access.Issuer, Q, *R) {}

func attrChunks[Q any](i access.Issuer, _ Q, r *pb.AttrReply) {
	i.File(r.GetAttr().GetInode(), r.GetFirst())
}

func renameChunks(i access.Issuer, _ *pb.RenameRequest, r *pb.RenameReply) {
	i.File(r.GetInode(), r.GetMoved().GetFirst())
}

func lockChunks(i access.Issuer, _ *pb.SetLockRequest, r *pb.SetLockReply) {
	i.File(r.GetAttr().GetInode(), r.GetFirst())
}

func acquiredChunks(i access.Issuer, q *pb.AcquireRequest, r *pb.AcquireReply) {
	i.File(q.Inode, r.GetChunk())
}

func createChunks[Q any](i access.Issuer, _ Q, r *pb.CreateReply) {
	i.File(r.GetAttr().GetInode(), r.GetChunk())
}

func openChunks(i access.Issuer, _ *pb.OpenRequest, r *pb.OpenReply) {
	i.File(r.GetAttr().GetInode(), r.GetChunks()...)
}

func locatedChunks[Q inodeRequest](i access.Issuer, q Q, r *pb.ChunkLocations) {
	i.File(q.GetInode(), r.GetChunks()...)
}

func replacedChunk(i access.Issuer, q *pb.ReportChainFailureRequest, r *pb.ChunkLocation) {
	i.File(q.Inode, r)
}

func reservedChunks(i access.Issuer, _ *pb.ReserveRequest, r *pb.ReserveReply) {
	for n, location := range r.GetChunks() {
		i.File(r.Files[n], location)
	}
}

func listedChunks(i access.Issuer, _ *pb.ReadDirRequest, r *pb.ReadDirReply) {
	i.Listing(r.GetEntries())
	for _, also := range r.GetAlso() {
		i.Listing(also.Entries)
	}
}
