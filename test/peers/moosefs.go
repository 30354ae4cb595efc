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
		name:      "moosefs",
		programs:  []string{"mfsmaster", "mfschunkserver", "mfsmount", "mfssetgoal"},
		version:   []string{"mfsmaster", "-v"},
		start:     startMooseFS,
		startData: startMooseFSData,
		mount: func(l *lab, h *host, dir string) error {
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
	master := l.meta[0]
	exports, err := l.writeFile("exports", "* / rw,alldirs,admin,maproot=0:0")
	if err := errors.Join(err, l.makeDirs(master.name)); err != nil {
		return err
	}
	if _, err := l.run(nil, "cp", "/var/lib/mfs/metadata.mfs.empty", l.path(master.name, "metadata.mfs")); err != nil {
		return err
	}
	settings := []string{"EXPORTS_FILENAME = " + exports}
	if l.diskType != "" { // or a repair takes many minutes
		settings = append(settings, "REPLICATIONS_DELAY_INIT = 0", "CS_TEMP_MAINTENANCE_MODE_TIMEOUT = 1",
			"CHUNKS_LOOP_MIN_TIME = 60", "CHUNKS_WRITE_REP_LIMIT = 50", "CHUNKS_READ_REP_LIMIT = 50")
	}
	if err := startMooseFSServer(l, master, "mfsmaster", settings...); err != nil {
		return err
	}
	if err := l.awaitOutput(nil, "initialized properly", 1, "cat", l.path(master.name+".out")); err != nil {
		return err
	}
	for _, h := range l.data {
		if err := startMooseFSData(l, h); err != nil {
			return err
		}
	}
	return nil
}

func startMooseFSData(l *lab, h *host) error {
	disks, err := l.writeFile(h.name+".disks", l.path(h.name, "chunks"))
	if err := errors.Join(err, l.makeDirs(h.name+"/chunks")); err != nil {
		return err
	}
	settings := []string{"HDD_CONF_FILENAME = " + disks, "MASTER_HOST = " + l.meta[0].address}
	if h.disk != nil { // the scrub's reads would be counted
		settings = append(settings, "HDD_TEST_SPEED = 0")
	}
	return startMooseFSServer(l, h, "mfschunkserver", settings...)
}

func startMooseFSServer(l *lab, h *host, program string, settings ...string) error {
	settings = append(settings, "WORKING_USER = root", "WORKING_GROUP = root", "DATA_PATH = "+l.path(h.name))
	config, err := l.writeFile(h.name+".cfg", settings...)
	if err != nil {
		return err
	}
	return l.daemon(h, h.name, program, "-f", "-c", config, "start")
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
