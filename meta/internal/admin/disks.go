package admin

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const noSuchNode = "no chunkserver has this number; see 'distrifs status'"

// DecommissionDisk has a chunkserver begin or cancel the draining of one data directory.
func (s *Service) DecommissionDisk(ctx context.Context, req *pb.DecommissionDiskRequest) (*pb.DecommissionDiskReply, error) {
	const op = "decommission"
	node := proto.NodeID(req.Node)
	refuse := func(kind proto.Kind, why string) (*pb.DecommissionDiskReply, error) {
		return nil, proto.E(kind, op, diskName(node, req.Path), why)
	}
	disk, err := s.findDisk(op, node, req.Path)
	takesOver := func(d *pb.DiskStatus) bool {
		return d.Path != disk.Path && (d.Fault == "" || d.Fault == proto.DiskFull)
	}
	switch {
	case err != nil:
		return nil, err
	case !req.On || disk.Decommissioned:
	case disk.Failed:
		return refuse(proto.Invalid, `it has failed, so its chunks are copied from other chunkservers; see "A disk fails" in docs/OPERATIONS.md`)
	case !slices.ContainsFunc(s.cfg.Nodes.Disks(node), takesOver):
		if why, _ := s.needed(ctx, node); ctx.Err() != nil { // the scan was partial
			return nil, wire.Stopping(op)
		} else if why != "" {
			return refuse(proto.Busy, "it is the chunkserver's last working disk, and "+why+": first add a disk or a chunkserver to take its place")
		}
	}
	if err := s.cfg.Commands.DrainDisk(ctx, node, disk.Path, req.On); err != nil {
		return nil, diskError(op, node, req.Path, err)
	}
	disk, err = s.findDisk(op, node, req.Path) // the heartbeat with the result has described it
	return &pb.DecommissionDiskReply{Disk: disk}, err
}

// CancelsNoDrain reports whether a request is a cancellation for a disk that is not decommissioned.
func (s *Service) CancelsNoDrain(req *pb.DecommissionDiskRequest) bool {
	disk, err := s.findDisk("decommission", proto.NodeID(req.Node), req.Path)
	return !req.On && err == nil && !disk.Decommissioned
}

func (s *Service) knowsNode(node proto.NodeID) (known bool) {
	s.cfg.Store.Read(func(st *state.State) {
		known = slices.ContainsFunc(st.Nodes(), func(n state.NodeInfo) bool { return n.ID == node })
	})
	return known
}

// findDisk returns a data directory of a connected chunkserver.
func (s *Service) findDisk(op string, node proto.NodeID, dir string) (*pb.DiskStatus, error) {
	switch {
	case !s.knowsNode(node):
		return nil, proto.E(proto.NotFound, op, diskName(node, dir), noSuchNode)
	case !s.cfg.Nodes.Connected(node):
		return nil, proto.E(proto.Busy, op, diskName(node, dir), "the chunkserver is not connected; start it, or try again in a few seconds")
	}
	var names []string
	for _, d := range s.cfg.Nodes.Disks(node) {
		if names = append(names, d.Path); d.Path == path.Clean(dir) {
			return d, nil
		}
	}
	return nil, proto.E(proto.NotFound, op, diskName(node, dir), fmt.Sprintf("its data directories are %.1000s", strings.Join(names, ", ")))
}

func diskName(node proto.NodeID, dir string) string {
	return fmt.Sprintf("%.300q on chunkserver %d", dir, node)
}

// diskError describes a failed command about a disk. It is never Unavailable, which would stand for
// a change of leader.
func diskError(op string, node proto.NodeID, dir string, err error) error {
	kind := proto.KindOf(err)
	if kind == proto.Unavailable || kind == proto.Timeout {
		kind = proto.Busy
	}
	return &proto.Error{Kind: kind, Op: op, Subject: diskName(node, dir), Err: err}
}
