package main

import (
	"os"
	"path/filepath"
)

// glusterfs is a replicated volume with a brick on each data host. It has no metadata server.
func glusterfs() *system {
	return &system{
		name:     "glusterfs",
		programs: []string{"glusterd", "gluster", "glusterfs"},
		version:  []string{"glusterfs", "--version"},
		start:    startGlusterFS,
		mount: func(l *lab, h *host, dir string) error {
			return l.daemon(h, h.name, "glusterfs", "--no-daemon", "--volfile-server="+l.data[0].address,
				"--volfile-id=/bench", "--log-file="+l.path(h.name+".log"), dir)
		},
		ready: glusterfsReady,
	}
}

func startGlusterFS(l *lab) error {
	cli := func(h *host, args ...string) []string {
		return append([]string{"gluster", "--mode=script", "--glusterd-sock=" + l.path(h.name, "socket")}, args...)
	}
	first := l.data[0]
	create := cli(first, "volume", "create", "bench", "replica", "3")
	for _, h := range l.data {
		if err := l.makeDirs(h.name+"/state", h.name+"/run", h.name+"/brick"); err != nil {
			return err
		}
		args := []string{"glusterd", "-N", "-l", l.path(h.name + ".log"), "-p", l.path(h.name, "pid")}
		for _, option := range []string{
			"working-directory=" + l.path(h.name, "state"),
			"run-directory=" + l.path(h.name, "run"),
			"glusterd-sockfile=" + l.path(h.name, "socket"),
			"transport.socket.bind-address=" + h.address,
		} {
			args = append(args, "--xlator-option", "management."+option)
		}
		if err := l.daemon(h, h.name, args...); err != nil {
			return err
		}
		create = append(create, h.address+":"+l.path(h.name, "brick"))
	}
	for _, h := range l.data {
		if err := l.awaitOutput(h, "localhost", 1, cli(h, "pool", "list")...); err != nil {
			return err
		}
	}
	for i, h := range l.data[1:] {
		if _, err := l.run(first, cli(first, "peer", "probe", h.address)...); err != nil {
			return err
		}
		if err := l.awaitOutput(first, "Peer in Cluster (Connected)", i+1, cli(first, "peer", "status")...); err != nil {
			return err
		}
	}
	// The other peers may still be learning of each other.
	if err := l.await("the volume", func() error { return l.runAll(first, append(create, "force")) }); err != nil {
		return err
	}
	return l.runAll(first, cli(first, "volume", "start", "bench"))
}

func glusterfsReady(l *lab, _ *host, dir string) error {
	return withProbe(dir, func(probe *os.File) error {
		for _, h := range l.data {
			if _, err := os.Stat(l.path(h.name, "brick", filepath.Base(probe.Name()))); err != nil {
				return err
			}
		}
		return nil
	})
}
