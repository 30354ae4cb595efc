//go:build machines

package machines

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/test/internal/expect"
)

const isMounted = "findmnt --types fuse.distrifs /mnt/distrifs >/dev/null"

// The recipe of docs/DISKS.md, with time for an emulated udev. Anybody may write to the bare mount
// point, so that only the chunkserver's own check keeps it empty.
const prepareDisk = `mkfs.xfs -q /dev/vdb
	mkdir -m 777 /srv/disk1
	echo '/dev/vdb /srv/disk1 xfs nofail,x-systemd.device-timeout=1min 0 0' >>/etc/fstab
	mount /srv/disk1`

// A lab is the guide's cluster, with a second mount on server1. One lab can run at a time.
type lab struct {
	dir                       string
	all                       []*host
	hosts                     []*host // the servers that are in service
	mounts                    []*host // the hosts that have a mount
	server1, server2, server3 *host
	guest                     *guest // the machine of server3, or nil

	// Only a lab without a guest has these. The spare servers are off until a scenario needs them.
	server4, server5, client *host
	written                  []*load // by its scenarios so far
}

// newLab returns a lab that is switched off, as it is again when the test ends.
func newLab(t *testing.T, name string, withGuest bool) *lab {
	l := &lab{dir: filepath.Join(*buildDir, "labs", name)}
	add := func(name string) *host {
		dir := filepath.Join(l.dir, name)
		h := &host{name: name, dir: dir, machine: &container{name: name, dir: dir}}
		l.all = append(l.all, h)
		return h
	}
	l.server1, l.server2, l.server3 = add("server1"), add("server2"), add("server3")
	l.hosts, l.mounts = slices.Clone(l.all), []*host{l.server1, l.server3}
	if withGuest {
		l.guest = &guest{dir: l.server3.dir}
		l.server3.machine = l.guest
	} else {
		l.server4, l.server5, l.client = add("server4"), add("server5"), add("client")
	}
	t.Cleanup(func() {
		if t.Failed() {
			l.saveJournals(t)
		}
		cutPower(t, l.all...)
	})
	return l
}

// running returns the hosts that are switched on.
func (l *lab) running() []*host {
	return slices.DeleteFunc(slices.Clone(l.all), func(h *host) bool { return !h.isOn() })
}

func (l *lab) saveJournals(t *testing.T) {
	for _, h := range l.running() {
		journal, _ := h.try("journalctl --no-hostname; sync -f / /srv/disk1", nil)
		if err := os.WriteFile(h.dir+"/journal", []byte(journal), 0o600); err != nil {
			t.Error(err)
		}
		t.Logf("see %s/journal", h.dir)
	}
}

// create sets up new hosts with the package of a version, as a guide says.
func (l *lab) create(t *testing.T, version, guide string) {
	expect.NoError(t, os.RemoveAll(l.dir))
	for _, h := range l.hosts {
		h.renew(t)
	}
	boot(t, l.hosts...)
	if l.guest != nil {
		l.server3.run(t, prepareDisk)
	}
	for _, h := range l.hosts {
		h.upload(t, version+"/distrifs_*.deb")
		h.upload(t, "load")
	}
	followGuide(t, guide, l.hosts)
	l.server1.run(t, `distrifs token create --role client | distrifs join --master server1 -
		mkdir /mnt/distrifs
		echo '`+l.server3.run(t, "grep ' /mnt/distrifs ' /etc/fstab")+`' >>/etc/fstab
		sync /etc/fstab /mnt
		systemctl daemon-reload
		mount /mnt/distrifs`)
	if l.client != nil {
		l.client.renew(t)
		l.client.commission(t, version)
		token := l.server1.run(t, "distrifs token create --role client 2>/dev/null")
		l.client.run(t, "distrifs setup --join server1 --mount /mnt/distrifs - <<<"+token)
		l.mounts = append(l.mounts, l.client)
	}
	w := startLoad(t, l.server3)
	w.stop(t)
	l.check(t, w)
	expect.NoError(t, os.WriteFile(l.dir+"/created", nil, 0o600))
}

// resume starts the lab of an earlier run, with the current programs.
func (l *lab) resume(t *testing.T) {
	if _, err := os.Stat(l.dir + "/created"); err != nil {
		t.Fatalf("run the scenario Guide first: %v", err)
	}
	boot(t, l.hosts...)
	for _, h := range l.hosts {
		h.upload(t, "load")
	}
	l.check(t)
	l.upgrade(t)
}

// check waits until the cluster has recovered by itself, and verifies what the loads have written.
func (l *lab) check(t *testing.T, loads ...*load) {
	t.Helper()
	for _, h := range l.mounts {
		h.await(t, isMounted)
	}
	for _, w := range loads {
		w.awaitEnd(t)
		reader := l.server1
		if w.host == reader {
			reader = l.server3
		}
		reader.run(t, fmt.Sprintf("./load check %s %d", w.dir, w.rounds.Load()))
		t.Logf("%s has verified %d rounds of %s", reader.name, w.rounds.Load(), w.host.name)
	}
	l.server1.await(t, "distrifs health && distrifs fsck")
	for _, h := range l.hosts {
		h.expect(t, "systemctl --failed --no-legend; systemctl is-active distrifs-master distrifs-chunkd", "active\nactive")
	}
}
