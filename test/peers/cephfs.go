package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"
)

// cephfs has a monitor and an MDS on the metadata host, a BlueStore OSD on each data host, and
// ceph-fuse. Like the other open systems it has no authentication. It has no manager, which is not
// on the I/O path, so the numbers of placement groups are fixed.
func cephfs() *system {
	return &system{
		name:     "cephfs",
		programs: []string{"ceph", "monmaptool", "ceph-mon", "ceph-osd", "ceph-mds", "ceph-fuse"},
		version:  []string{"ceph-fuse", "--version"},
		start:    startCephFS,
		mount:    func(l *lab, h *host, dir string) error { return l.daemon(h, h.name, "ceph-fuse", "-f", dir) },
		ready:    cephfsReady,
	}
}

func configureCeph(l *lab, fsid string) error {
	settings := []string{
		"[global]",
		"fsid = " + fsid,
		"mon host = " + l.meta[0].address,
		"public network = " + subnet + "0/24",
		"auth cluster required = none",
		"auth service required = none",
		"auth client required = none",
		"osd pool default pg autoscale mode = off",
		"run dir = " + l.dir,
		"crash dir = " + l.dir,
		"log file = " + l.path("$name.log"),
		"mon cluster log file = " + l.path("cluster.log"),
		"mon data = " + l.path("mon"),
		"mds data = " + l.path("mds"),
	}
	err := l.makeDirs("mon", "mds")
	for id, h := range l.data {
		// The hosts share a host name, which would put all OSDs into one failure domain.
		settings = append(settings, fmt.Sprintf("[osd.%d]", id), "osd data = "+l.path(h.name), "crush location = root=default host="+h.name)
		err = errors.Join(err, l.makeDirs(h.name))
	}
	config, writeErr := l.writeFile("ceph.conf", settings...)
	l.env = []string{"CEPH_CONF=" + config}
	return errors.Join(err, writeErr)
}

func startCephFS(l *lab) (err error) {
	if l.meta, err = l.newHosts("meta", 1); err != nil {
		return err
	}
	meta, fsid, monmap := l.meta[0], uuid.NewString(), l.path("monmap")
	if err := configureCeph(l, fsid); err != nil {
		return err
	}
	err = l.runAll(meta,
		[]string{"monmaptool", "--create", "--fsid", fsid, "--addv", "a", fmt.Sprintf("[v2:%s:3300,v1:%[1]s:6789]", meta.address), monmap},
		[]string{"ceph-mon", "--mkfs", "-i", "a", "--monmap", monmap})
	if err != nil {
		return err
	}
	if err := l.daemon(meta, "mon", "ceph-mon", "-f", "-i", "a"); err != nil {
		return err
	}
	var osds errgroup.Group
	for i, h := range l.data {
		osds.Go(func() error {
			id, osdUUID := strconv.Itoa(i), uuid.NewString()
			err := l.runAll(h, []string{"ceph", "osd", "new", osdUUID, id}, []string{"ceph-osd", "--mkfs", "-i", id, "--osd-uuid", osdUUID})
			if err != nil {
				return err
			}
			return l.daemon(h, h.name, "ceph-osd", "-f", "-i", id)
		})
	}
	if err := osds.Wait(); err != nil {
		return err
	}
	// Pools that are created later start with all their copies, and need no recovery.
	if err := l.awaitOutput(meta, " 3 up", 1, "ceph", "osd", "stat"); err != nil {
		return err
	}
	err = l.runAll(meta,
		[]string{"ceph", "osd", "pool", "create", "data", "32"},
		[]string{"ceph", "osd", "pool", "create", "metadata", "8"},
		[]string{"ceph", "fs", "new", "bench", "metadata", "data"})
	if err != nil {
		return err
	}
	if err := l.daemon(meta, "mds", "ceph-mds", "-f", "-i", "a"); err != nil {
		return err
	}
	return l.awaitOutput(meta, "up:active", 1, "ceph", "mds", "stat")
}

func cephfsReady(l *lab, h *host, dir string) error {
	out, err := l.run(h, "ceph", "osd", "map", "data", "probe", "--format", "json")
	if err != nil {
		return err
	}
	var placement struct{ Acting []int }
	if err := json.Unmarshal([]byte(out), &placement); err != nil || len(placement.Acting) != copies {
		return errors.Join(err, fmt.Errorf("an object is on the OSDs %v", placement.Acting))
	}
	return withProbe(dir, func(*os.File) error { return nil })
}
