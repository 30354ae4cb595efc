//go:build linux

package local

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"slices"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/clusterdir"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/localauth"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/mountpoint"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/proc"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/supervisor"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/boottime"
)

// prepare determines the cluster's configuration, stops the orphans of an earlier supervisor, and
// records this process as the supervisor in cluster.json.
func (o *upOptions) prepare() (*clusterdir.File, error) {
	file, err := clusterdir.Read(o.dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		file = &clusterdir.File{}
	case err != nil:
		return nil, err
	}
	file.RecoverMasters(o.dir)
	oldPort := file.Settings.Port
	if file.Settings, err = o.mergeSettings(file.Settings); err != nil {
		return nil, err
	}
	if err := o.applyMasters(file, oldPort); err != nil {
		return nil, err
	}
	if err := o.checkSecurity(file); err != nil {
		return nil, err
	}
	if err := supervisor.StopOrphans(file); err != nil {
		return nil, err
	}
	if o.mount != "" {
		if o.mount, err = mountpoint.Check(o.mount); err != nil {
			return nil, err
		}
	}
	if err := checkPorts(file); err != nil {
		return nil, err
	}
	if err := o.applyHTTP(file); err != nil {
		return nil, err
	}
	if file.Boot, err = boottime.BootID(); err != nil {
		return nil, err
	}
	self := proc.Process{Role: "supervisor", Pid: os.Getpid(), Address: o.dir}
	self.Started, _ = proc.StartTime(self.Pid)
	file.Supervisor, file.Processes, file.StopError = &self, nil, ""
	return file, file.Write(o.dir)
}

// mergeSettings merges the flags with the settings of an existing cluster. An explicit flag must
// match a setting that is immutable.
func (o *upOptions) mergeSettings(old clusterdir.Settings) (clusterdir.Settings, error) {
	now := clusterdir.Settings{Port: o.port, Chunkservers: o.chunkservers, Replicas: o.replicas, ChunkSize: *o.chunkSize}
	if old != (clusterdir.Settings{}) {
		if !o.flags.Changed("port") {
			now.Port = old.Port
		}
		if !o.flags.Changed("chunkservers") {
			now.Chunkservers = old.Chunkservers
		}
		refuse := func(flag string, is, wanted any) error {
			return fmt.Errorf("--%s %v: the existing cluster in %s has %v; omit the flag or create a new cluster with another --dir", flag, wanted, o.dir, is)
		}
		switch {
		case now.Chunkservers < old.Chunkservers:
			return old, refuse("chunkservers", old.Chunkservers, now.Chunkservers)
		case o.flags.Changed("replicas") && now.Replicas != old.Replicas:
			return old, refuse("replicas", old.Replicas, now.Replicas)
		case o.flags.Changed("chunk-size") && now.ChunkSize != old.ChunkSize:
			return old, refuse("chunk-size", old.ChunkSize, now.ChunkSize)
		}
		now.Replicas, now.ChunkSize = old.Replicas, old.ChunkSize
	} else if !o.flags.Changed("replicas") {
		now.Replicas = min(now.Replicas, now.Chunkservers)
	}
	return now, now.Check()
}

// applyMasters applies --masters and --port to the group. f.Settings are the new settings.
func (o *upOptions) applyMasters(f *clusterdir.File, oldPort int) error {
	wanted := max(len(f.Masters), 1)
	if o.flags.Changed("masters") {
		wanted = o.masters
	}
	return f.SetMasters(o.dir, wanted, oldPort)
}

// checkSecurity refuses a --secure that contradicts the existing cluster. A variable or settings
// file may remain from before 'distrifs secure'. f.Masters must be final.
func (o *upOptions) checkSecurity(f *clusterdir.File) error {
	l := localauth.New(o.dir, f)
	used := f.HasRun(o.dir)
	switch secure := l.Secure(); {
	case secure && !o.secure && cli.OnCommandLine(o.flags.Lookup("secure")):
		return fmt.Errorf("--secure=false: the existing cluster in %s is secure, which cannot be undone; omit the flag or choose another --dir", o.dir)
	case used && !secure && o.secure:
		return fmt.Errorf("the existing cluster in %s is open to every user of this machine; its data is kept: start it with --secure=false "+
			"or DISTRIFS_SECURE=false, and then run 'distrifs secure' to make that setting unnecessary", o.dir)
	}
	return nil
}

// httpOff is the value of --http that turns the HTTP servers off.
const httpOff = "none"

// applyHTTP applies --http to the first master. The cluster must be stopped.
func (o *upOptions) applyHTTP(f *clusterdir.File) error {
	if o.http == "" || o.http == httpOff {
		return nil
	}
	return f.SetWebAddress(o.http)
}

// checkPorts finds a port in use before anything is started.
func checkPorts(f *clusterdir.File) error {
	s, addresses := f.Settings, append(f.MasterAddresses(), f.ChunkserverAddresses()...)
	for _, address := range addresses {
		l, err := net.Listen("tcp", address)
		if err != nil {
			if slices.ContainsFunc(f.Masters, func(m clusterdir.Master) bool { return m.Index > 0 && !m.Joining }) {
				return fmt.Errorf("%w; free that port, because a group of masters cannot move", err)
			}
			return fmt.Errorf("%w; choose another --port (the cluster needs ports %d to %d)", err, s.Port, s.Port+len(addresses)-1)
		}
		l.Close()
	}
	return nil
}
