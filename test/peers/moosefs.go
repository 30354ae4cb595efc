package main

import (
	"errors"
	"fmt"
	"os"
	"strings"
)

// moosefs has no trash, like the other systems.
func moosefs() *system {
	return &system{
		name:     "moosefs",
		programs: []string{"mfsmaster", "mfschunkserver", "mfsmount", "mfssetgoal"},
		version:  []string{"mfsmaster", "-v"},
		start:    startMooseFS,
		mount: func(l *lab, h *host, dir, _ string) error {
			return l.daemon(h, h.name, "mfsmount", dir, "-f", "-H", l.meta[0].address)
		},
		ready:   moosefsReady,
		lingers: true,
	}
}

func startMooseFS(l *lab) (err error) {
	if l.meta, err = l.newHosts("meta", 1); err != nil {
		return err
	}
	server := func(h *host, program string, settings ...string) error {
		settings = append(settings, "WORKING_USER = root", "WORKING_GROUP = root", "DATA_PATH = "+l.path(h.name))
		config, err := l.writeFile(h.name+".cfg", settings...)
		if err != nil {
			return err
		}
		return l.daemon(h, h.name, program, "-f", "-c", config, "start")
	}
	master := l.meta[0]
	exports, err := l.writeFile("exports", "* / rw,alldirs,admin,maproot=0:0")
	if err := errors.Join(err, l.makeDirs(master.name)); err != nil {
		return err
	}
	if _, err := l.run(nil, "cp", "/var/lib/mfs/metadata.mfs.empty", l.path(master.name, "metadata.mfs")); err != nil {
		return err
	}
	if err := server(master, "mfsmaster", "EXPORTS_FILENAME = "+exports); err != nil {
		return err
	}
	if err := l.awaitOutput(nil, "initialized properly", 1, "cat", l.path(master.name+".out")); err != nil {
		return err
	}
	for _, h := range l.data {
		disks, err := l.writeFile(h.name+".disks", l.path(h.name, "chunks"))
		if err := errors.Join(err, l.makeDirs(h.name+"/chunks")); err != nil {
			return err
		}
		if err := server(h, "mfschunkserver", "HDD_CONF_FILENAME = "+disks, "MASTER_HOST = "+master.address); err != nil {
			return err
		}
	}
	return nil
}

func moosefsReady(l *lab, h *host, dir string) error {
	if err := l.runAll(h, []string{"mfssetgoal", "3", dir}, []string{"mfssettrashtime", "0", dir}); err != nil {
		return err
	}
	return withProbe(dir, func(probe *os.File) error {
		out, err := l.run(h, "mfsfileinfo", probe.Name())
		if n := strings.Count(out, "\tcopy "); err == nil && n != copies {
			return fmt.Errorf("a file has %d copies", n)
		}
		return err
	})
}
