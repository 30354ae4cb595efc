package volumes

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func init() { cluster.Register("map", mapFile) }

const (
	policyLimit    = 2 * time.Minute
	codedChunkSize = 4 << 20
)

// policyScene is a cluster, and a local directory with what its files must hold.
type policyScene struct {
	scene
	local string
}

func newPolicyScene(t *testing.T, o cluster.Options) policyScene {
	o.ChunkSize = codedChunkSize
	return policyScene{newScene(t, o), t.TempDir()}
}

// until repeats a probe that walks the chunkservers' directories, and pauses in between.
func (s policyScene) until(what string, probe func() error) {
	s.t.Helper()
	cluster.Until(s.t, policyLimit, what, func() error {
		err := probe()
		if err != nil {
			time.Sleep(200 * time.Millisecond)
		}
		return err
	})
}

func (s policyScene) restartWith(servers []*cluster.Process, args ...string) {
	s.t.Helper()
	for _, p := range servers {
		p.Stop()
	}
	s.WaitAlive() // so that the next wait is for their new registrations
	for _, p := range servers {
		p.Args = append(p.Args, args...)
		p.Launch()
	}
	s.WaitAlive()
}

// exits runs distrifs, which must exit with the status and print all the phrases.
func (s policyScene) exits(command string, status int, phrases ...string) string {
	s.t.Helper()
	out := expect.Exit(s.t, command, s.Tool(strings.Fields(command)...), policyLimit, status)
	expect.Contains(s.t, command, oneLine(out), phrases...)
	return out
}

// check compares a directory with the local one through a new client, which has nothing cached.
func (s policyScene) check(dir string) {
	s.t.Helper()
	read := filepath.Join(s.t.TempDir(), "read")
	s.Tool("cp", "-r", ":/"+dir, read).Must()
	s.Shell("/", fmt.Sprintf("diff -rq %s %s; rm -r %[2]s", s.local, read))
}

// awaitStored waits until the chunkservers' disks hold between least and most times the data.
func (s policyScene) awaitStored(data uint64, least, most float64) {
	s.t.Helper()
	s.until("the disks hold what the policy says", func() error {
		if ratio := float64(s.StoredBytes(s.Chunkservers...)) / float64(data); ratio < least || ratio > most {
			return fmt.Errorf("they hold %.3f times the data, want %.2f to %.2f", ratio, least, most)
		}
		return nil
	})
}

// mapFile changes a file through a shared mapping, by what it reads from it.
func mapFile(args []string) error {
	f, err := os.OpenFile(args[0], os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	view, err := unix.Mmap(int(f.Fd()), 0, codedChunkSize+1<<20, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return err
	}
	copy(view[codedChunkSize-5000:], view[70000:80000])
	return errors.Join(unix.Msync(view, unix.MS_SYNC), unix.Munmap(view))
}

func TestErasureCodedFiles(t *testing.T) {
	// Lost shards must stay lost until the test brings their servers back.
	s := newPolicyScene(t, cluster.Options{Chunkservers: 6, Racks: 6, MasterArgs: []string{"--repair-delay", "1h"}})
	m := s.Mount("-o", "io-timeout=3s,no-short-circuit")
	writer := s.Mount()
	mounted := filepath.Join(writer.Path, "archive")
	s.exits("mkdir :/archive", 0)
	s.exits("policy set :/archive --erasure 6+3", 1, "9 hosts")
	s.exits("policy set :/archive --erasure 4+2 --after 0s", 0, "/archive: erasure 4+2 after 0s")
	s.Shell(s.local, "for f in append overwrite truncate map source; do head -c 6000000 /dev/urandom >$f; done; cp * "+mounted+"; sync "+mounted+"/*")
	usage := s.WaitPolicy(policyLimit, "/archive")
	s.awaitStored(30e6, 1.5, 1.55)
	s.check("archive")
	if usage.Coded.GetChunks() != 10 {
		t.Fatalf("10 chunks should be coded: %v", usage)
	}
	s.exits("policy get :/archive", 0, "meets the policy 100%", "1.50 times")
	s.exits("stat :/archive/map", 0, "Policy: erasure 4+2", "in 2 chunks, 2 erasure-coded")
	s.exits("status", 0, "erasure-coded 10, 0 degraded, 0 lost", "chunkserver-5 rack-5")
	s.exits("fsck", 0, "10 chunks")
	s.exits("health", 0)
	var space []struct {
		Total float64 `json:"total_bytes"`
	}
	if err := json.Unmarshal([]byte(s.exits("df --json :/ :/archive", 0)), &space); err != nil || space[1].Total < 1.9*space[0].Total {
		t.Errorf("4+2 should hold twice as much as three replicas: %v, %v", space, err)
	}

	// Both mounts know the shards of chunks that are now replaced.
	same := fmt.Sprintf("diff -rq . %s; diff -rq . %s/archive", mounted, m.Path)
	s.Shell(s.local, same)
	shards := len(s.ChunkFiles())
	for _, dir := range []string{s.local, mounted} {
		s.Shell(dir, "cp source reflink")
	}
	if now := len(s.ChunkFiles()); now != shards {
		t.Errorf("%d chunk files after a reflink, and %d before", now, shards)
	}
	for _, dir := range []string{s.local, mounted} {
		s.Shell(dir, `head -c 3000000 source >>append
			dd if=source of=overwrite bs=1000 count=200 seek=4100 conv=notrunc status=none
			truncate -s 2500001 truncate; truncate -s 5000000 truncate
			printf changed | dd of=reflink bs=1 seek=65535 conv=notrunc status=none`)
		s.Job("map", filepath.Join(dir, "map")).Must()
	}
	s.Shell(mounted, "sync *")
	s.check("archive")
	s.WaitPolicy(policyLimit, "/archive")
	if !cluster.WithoutLeases() {
		s.Shell(s.local, same)
	}
	s.check("archive")

	s.corruptShards(s.Chunkservers[3])

	s.Chunkservers[0].Kill()
	s.Chunkservers[1].Kill()
	s.check("archive")
	m.Remount()
	s.Shell(s.local, "cmp source "+m.Path+"/archive/source")
	s.WaitAlive()
	s.exits("health", 1, "lack shards, but can be read", "Start the chunkservers that are down")
	s.exits("fsck", 1, "/archive/source: under-replicated")

	s.Chunkservers[2].Kill()
	s.WaitAlive()
	m.Remount()
	if out, err := s.Command(s.local, "cmp", "source", m.Path+"/archive/source").Wait(policyLimit); err == nil || !strings.Contains(out, "Input/output error") {
		t.Errorf("reading without three shards: %v: %s", err, out)
	}
	s.exits("fsck", 1, "/archive/source: lost", "/archive/reflink: lost")
	s.exits("health", 2, "too few shards to be read")

	for _, p := range s.Chunkservers[:3] {
		p.Launch()
	}
	s.WaitAlive()
	s.WaitHealthy(policyLimit)
	s.exits("policy set -r :/archive --default", 0, "replicas 3")
	if usage = s.WaitPolicy(policyLimit, "/archive"); usage.Coded.GetChunks() != 0 {
		t.Errorf("chunks are still coded: %v", usage)
	}
	s.until("only replicas are left", func() error {
		for uuid, files := range s.ChunkFiles() {
			if len(files) != 3 {
				return fmt.Errorf("chunk %s has %d files", uuid, len(files))
			}
		}
		return nil
	})
	s.check("archive")
	s.Shell(s.local, "cmp source "+m.Path+"/archive/source")
	s.exits("fsck", 0)
}

// corruptShards changes a byte in every shard of a chunkserver. Reads must stay right, and the
// shards must be rebuilt: those of data because a reader reports them, and the others by the scrub.
func (s policyScene) corruptShards(p *cluster.Process) {
	s.t.Helper()
	wrong := map[string]byte{}
	for _, files := range s.ChunkFiles() {
		if len(files) != 1 || files[0].Server != p {
			continue
		}
		f, err := os.OpenFile(files[0].Path, os.O_RDWR, 0)
		if err != nil {
			continue // it belonged to a chunk that was overwritten
		}
		first := []byte{0}
		_, readErr := f.ReadAt(first, 0)
		first[0]++
		_, err = f.WriteAt(first, 0)
		if err = errors.Join(readErr, err, f.Close()); err != nil {
			s.t.Fatal(err)
		}
		wrong[files[0].Path] = first[0]
	}
	if len(wrong) < 10 {
		s.t.Fatalf("%s has only %d shards", p.Name, len(wrong))
	}
	s.check("archive")
	s.restartWith([]*cluster.Process{p}, "--scrub-period", "1s")
	s.until("the corrupt shards are replaced", func() error {
		for path, first := range wrong {
			if content, err := os.ReadFile(path); err == nil && content[0] == first {
				return fmt.Errorf("%s is still corrupt", path)
			}
			delete(wrong, path)
		}
		return nil
	})
	s.WaitPolicy(policyLimit, "/archive")
}

// holders returns how many files each chunkserver has.
func (s policyScene) holders() map[*cluster.Process]int {
	held := map[*cluster.Process]int{}
	for _, files := range s.ChunkFiles() {
		for _, f := range files {
			held[f.Server]++
		}
	}
	return held
}

func TestLabelsAndRacks(t *testing.T) {
	s := newPolicyScene(t, cluster.Options{Chunkservers: 6, Racks: 3})
	s.Shell(s.local, "head -c 9M /dev/urandom >large; echo small >small")
	s.exits("mkdir :/data", 0)
	s.exits("policy set :/data --replicas 2 --label ssd", 1, "ssd")
	s.exits("policy set :/data --erasure 4+1 --spread rack", 1, "racks")
	fast := s.Chunkservers[:2]
	s.restartWith(fast, "--label", "ssd")
	s.exits("policy set :/data --replicas 2 --min-replicas 1 --label ssd", 0)
	s.Shell(s.local, fmt.Sprintf("cp * %s/data; sync %[1]s/data/*", s.Mount().Path))
	if held := s.holders(); len(held) != 2 || held[fast[0]] != 4 || held[fast[1]] != 4 {
		t.Errorf("the two chunkservers with the label should have all 4 chunks: %v", held)
	}

	// Without -r the files stay as they are. The job of -r survives a restart of the master.
	const coded = " :/data --erasure 2+2 --after 0 --spread rack"
	s.exits("policy set"+coded, 0, "add -r")
	s.exits("policy get :/data", 0, "meets the policy 0%", "other policy 9.0 MiB in 4 chunks")
	s.exits("policy set -r"+coded, 0)
	s.Master.Kill()
	s.Master.Launch()
	if usage := s.WaitPolicy(policyLimit, "/data"); usage.Coded.GetChunks() != 3 {
		t.Fatalf("the large file should be coded: %v", usage)
	}
	s.awaitStored(9<<20, 2, 2.1)

	// Four shards fit into the two racks that remain.
	for _, p := range s.Rack(0) {
		p.Kill()
	}
	s.check("data")
	s.WaitAlive()
	s.WaitHealthy(policyLimit)
	for _, p := range s.Rack(1) {
		p.Kill()
	}
	s.check("data")
	for _, p := range slices.Concat(s.Rack(0), s.Rack(1)) {
		p.Launch()
	}
	s.WaitAlive()

	leaving := s.Rack(2)[0]
	s.exits("decommission "+leaving.Address, 0)
	s.until("the decommissioned chunkserver is empty", func() error {
		if n := s.holders()[leaving]; n > 0 {
			return fmt.Errorf("it has %d files", n)
		}
		return nil
	})
	s.WaitPolicy(policyLimit, "/data")
	s.awaitStored(9<<20, 2, 2.1)
	s.check("data")
	s.exits("fsck", 0)
}
