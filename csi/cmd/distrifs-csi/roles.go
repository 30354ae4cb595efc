package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/csi/internal/backend"
	"github.com/distrifs/distrifs/csi/internal/controller"
	"github.com/distrifs/distrifs/csi/internal/custody"
	"github.com/distrifs/distrifs/csi/internal/node"
	"github.com/distrifs/distrifs/internal/keeper"
)

const (
	socketCheck = 500 * time.Millisecond
	drainLimit  = 10 * time.Second
)

// connect reaches the cluster early, so that a wrong address or token shows in the log at once.
func (s *settings) connect(ctx context.Context, role string, log *slog.Logger) (*backend.Cluster, error) {
	cluster, err := backend.New(backend.Config{
		Masters: s.masters, TokenFile: s.tokenFile, StateDir: s.stateDir, Host: s.nodeName,
		Name: fmt.Sprintf("%s distrifs-csi %s", s.nodeName, role), Log: log,
	})
	if err != nil {
		return nil, err
	}
	go func() {
		if c, err := cluster.Client(ctx); err == nil {
			log.Info("connected", "cluster", c.Cluster(), "export", c.Export().Path, "version", version)
		} else if ctx.Err() == nil {
			log.Error("each call will try again", "error", err)
		}
	}()
	return cluster, nil
}

func runController(ctx context.Context, s *settings, log *slog.Logger) error {
	cluster, err := s.connect(ctx, "controller", log)
	if err != nil {
		return err
	}
	listener, err := custody.Listen("unix", s.socket)
	if err != nil {
		return err
	}
	server := newServer(s.driverName, log)
	csi.RegisterControllerServer(server, controller.New(ctx, cluster, log))
	context.AfterFunc(ctx, func() { drain(server) })
	if err := server.Serve(listener); err != nil && err != grpc.ErrServerStopped {
		return err
	}
	return cluster.Close()
}

func (s *settings) join(role custody.Role, log *slog.Logger) (*custody.Peer, error) {
	program, err := exec.LookPath(s.mountProgram)
	if err != nil {
		return nil, err
	}
	keeper.Protect()
	return custody.Join(custody.Config{Role: role, StateDir: s.stateDir, Program: program, MemoryMiB: s.mountMemory, Log: log})
}

func runKeeper(ctx context.Context, s *settings, log *slog.Logger) error {
	peer, err := s.join(custody.Keeper, log)
	if err != nil {
		return err
	}
	log.Info("keeping the mounts", "version", version)
	<-ctx.Done()
	return peer.Leave()
}

func runNode(ctx context.Context, s *settings, log *slog.Logger) error {
	if err := os.Remove(s.readyFile); err != nil && !errors.Is(err, fs.ErrNotExist) { // a restarted container finds it
		return err
	}
	cluster, err := s.connect(ctx, "node", log)
	if err != nil {
		return err
	}
	peer, err := s.join(custody.Plugin, log)
	if err != nil {
		return err
	}
	server := newServer(s.driverName, log)
	service := node.New(s.nodeName, cluster, peer, filepath.Join(s.stateDir, "cache")) // the chart may mount a disk there
	csi.RegisterNodeServer(server, service)
	go service.SweepCaches(ctx, log)
	socket := &sharedSocket{path: s.socket, server: server}
	if err := socket.claim(); err != nil {
		return errors.Join(err, peer.Leave())
	}
	go func() {
		for range time.Tick(socketCheck) { // a rollback removes the successor, and leaves this pod
			if ctx.Err() == nil && peer.FirstOfRole() {
				if err := socket.claim(); err != nil {
					log.Error("cannot listen", "error", err)
				}
			}
		}
	}()
	select {
	case <-peer.Settled():
		log.Info("ready")
		if s.readyFile != "" {
			err = os.WriteFile(s.readyFile, nil, 0o644)
		}
	case <-ctx.Done():
	}
	if err == nil {
		<-ctx.Done()
	}
	// Volumes can be unmounted while it waits, and a last call may have mounted one.
	err = errors.Join(err, peer.Leave())
	drain(server)
	return errors.Join(err, peer.Leave(), cluster.Close())
}

// sharedSocket is the path at which the kubelet calls whichever node plugin has claimed it last.
type sharedSocket struct {
	path     string
	server   *grpc.Server
	listener net.Listener
	file     fs.FileInfo
}

func (s *sharedSocket) claim() error {
	if found, err := os.Lstat(s.path); err == nil && s.file != nil && os.SameFile(found, s.file) {
		return nil
	}
	listener, err := custody.Listen("unix", s.path)
	if err != nil {
		return err
	}
	if s.listener != nil {
		s.listener.Close()
	}
	s.listener = listener
	go s.server.Serve(listener) // until it is closed
	s.file, err = os.Lstat(s.path)
	return err
}

func drain(server *grpc.Server) {
	defer time.AfterFunc(drainLimit, server.Stop).Stop()
	server.GracefulStop()
}
