package main

import (
	"context"
	"log/slog"
	"path"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/distrifs/distrifs/csi/internal/backend"
)

// newServer returns a server with the identity service. It logs changes and failures, but never a
// whole request, which may hold secrets.
func newServer(name string, log *slog.Logger) *grpc.Server {
	server := grpc.NewServer(grpc.WaitForHandlers(true), grpc.UnaryInterceptor(
		func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
			reply, err := handle(ctx, req)
			switch call := path.Base(info.FullMethod); {
			case err != nil:
				log.Warn(call+" failed", "subject", subjectOf(req), "error", err)
				return nil, backend.Status(err)
			case subjectOf(req) != "" && !strings.Contains(call, "Get"):
				log.Info(call, "subject", subjectOf(req))
			}
			return reply, nil
		}))
	csi.RegisterIdentityServer(server, identity{name: name})
	return server
}

func subjectOf(req any) string {
	switch req := req.(type) {
	case interface{ GetName() string }:
		return req.GetName()
	case interface{ GetVolumeId() string }:
		return req.GetVolumeId()
	case interface{ GetSnapshotId() string }:
		return req.GetSnapshotId()
	}
	return ""
}

type identity struct {
	csi.UnimplementedIdentityServer
	name string
}

func (i identity) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: i.name, VendorVersion: version}, nil
}

func (identity) GetPluginCapabilities(context.Context, *csi.GetPluginCapabilitiesRequest) (*csi.GetPluginCapabilitiesResponse, error) {
	return &csi.GetPluginCapabilitiesResponse{Capabilities: []*csi.PluginCapability{
		{Type: &csi.PluginCapability_Service_{Service: &csi.PluginCapability_Service{Type: csi.PluginCapability_Service_CONTROLLER_SERVICE}}},
		{Type: &csi.PluginCapability_VolumeExpansion_{VolumeExpansion: &csi.PluginCapability_VolumeExpansion{Type: csi.PluginCapability_VolumeExpansion_ONLINE}}},
	}}, nil
}

// Probe does not ask the cluster: restarting the driver would not bring that back.
func (identity) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{Ready: wrapperspb.Bool(true)}, nil
}
