package oracle

import (
	stdcontext "context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// Erasure coding changes nothing that a program can see, whether it happens between its calls or
// during them.
func TestRandomCallsOnCodedFiles(t *testing.T) {
	if *folderFlag != "" {
		t.Skip("needs a cluster")
	}
	c, a, b := sides(t, cluster.Options{Chunkservers: 6, Racks: 6})
	// One program for each job, unless -calls or -for ask for more.
	compareWithLocal(t, c, a, b, max(*callsFlag/100, *jobsFlag), true)
	status, err := c.Status()
	expect.NoError(t, err)
	// The first encoding of each job accounts for at most this many chunks.
	first := uint64(*jobsFlag * len(codedFiles) * 2)
	encoded := status.Chunks.GetCoding().GetEncoded()
	if t.Logf("%d chunks were encoded", encoded); encoded <= first && *programFlag == "" {
		t.Errorf("no chunk was encoded again after a write")
	}
}

// awaitCoding is the call that waits until every large chunk of the program is erasure-coded.
var awaitCoding = operation{name: "awaitcoding"}

// awaitCloses is the call that waits until the mounts have reported their closes. A file that a
// mount opens again sooner stays open for writing at the master, which delays its encoding.
var awaitCloses = operation{name: "awaitcloses"}

// callsPerEncoding leaves few coded chunks untouched before the next encoding.
const callsPerEncoding = 40

var codedFiles = []string{"x", "y", "z"}

func changesOrReadsData(op *operation) bool {
	return op.data || slices.Contains([]string{"seek", "ftruncate", "truncate", "fallocate", "mmap", "load", "store", "fsync"}, op.name)
}

// encoding draws calls that fill some files, wait until they are coded, and leave them open.
func (r *drawer) encoding(mounts int, first bool) (p program) {
	add := func(name string, c call) {
		c.op, c.look = operationNamed(name), r.IntN(mounts)
		r.remember(&c)
		p = append(p, c)
	}
	open := func(slot int, flags int64) {
		add("open", call{slot: int64(slot), mount: r.IntN(mounts), path: codedFiles[slot%len(codedFiles)], flags: flags, mode: 0o666})
	}
	for slot := range codedFiles {
		if first || r.IntN(2) == 0 {
			open(slot, unix.O_RDWR|unix.O_CREAT)
			add("pwrite", call{slot: int64(slot), size: 2*chunkSize + r.Int64N(30000), fill: 1 + r.Int64N(250)})
		}
	}
	// A file that is open for writing is coded after 30 s, and without leases not at all.
	if !first && r.IntN(8) == 0 && !cluster.WithoutLeases() {
		add(awaitCoding.name, call{})
		return p
	}
	for view := range views {
		add("munmap", call{other: int64(view)})
	}
	for slot := range slots {
		add("close", call{slot: int64(slot)})
	}
	add(awaitCloses.name, call{})
	// This reader knows the replicas that are about to be deleted.
	open(slots-1, unix.O_RDONLY|unix.O_DIRECT)
	add("pread", call{slot: slots - 1, size: 4096})
	add(awaitCoding.name, call{})
	add("pread", call{slot: slots - 1, at: drawOffset(r), size: drawLength(r)})
	for slot := range slots - 1 {
		open(slot, pick[int64](r, unix.O_RDWR, unix.O_RDWR, unix.O_RDWR|unix.O_DIRECT, unix.O_RDWR|unix.O_APPEND))
	}
	return p
}

// coder watches the erasure coding of a job's directory.
type coder struct {
	client *client.Client
	path   string
}

func newCoder(remote string) (*coder, error) {
	masters, path, _ := strings.Cut(remote, ":/")
	c, err := client.Dial(stdcontext.Background(), masters, client.Options{Name: "oracle", NoLeases: true})
	return &coder{c, "/" + path}, err
}

func (c *coder) await() *fault {
	if c == nil {
		return nil // the program is replayed on replicas
	}
	return poll("coding", func() error {
		return cluster.PolicyMet(c.client.PolicyUsage(stdcontext.Background(), c.path))
	})
}

// awaitCloses closes an unlinked marker file on each mount and waits until the master has freed it.
// A mount reports closes in order, so the master then knows of the program's closes too.
func (c *coder) awaitCloses(mounts []string, program string) *fault {
	if c == nil {
		return nil
	}
	ctx := stdcontext.Background()
	// A writer without leases holds off the encoding, which the program wants to see happen.
	for _, name := range codedFiles {
		f, err := c.client.OS(ctx).OpenFile(filepath.Join(c.path, program, name), os.O_WRONLY, 0)
		if err == nil { // a shrunk program may lack the file
			defer f.Close()
		}
	}
	var markers []proto.InodeID
	for _, dir := range mounts {
		marker, err := closeMarker(dir)
		if err != nil {
			return &fault{"closes", err.Error()}
		}
		markers = append(markers, marker)
	}
	return poll("closes", func() error {
		for _, marker := range markers {
			if _, err := c.client.GetAttr(ctx, marker); proto.KindOf(err) != proto.Stale {
				return fmt.Errorf("marker inode %d is not freed: %v", marker, err)
			}
		}
		return nil
	})
}

func closeMarker(dir string) (proto.InodeID, error) {
	f, err := os.CreateTemp(dir, "marker")
	if err != nil {
		return 0, err
	}
	var st unix.Stat_t
	err = errors.Join(f.Sync(), unix.Fstat(int(f.Fd()), &st), os.Remove(f.Name()), f.Close())
	return proto.InodeID(st.Ino), err
}

// poll repeats the probe until it succeeds. It gives up before the call counts as hanging.
func poll(what string, probe func() error) *fault {
	for end := time.Now().Add(patience * 3 / 4); ; time.Sleep(50 * time.Millisecond) {
		err := probe()
		if err == nil {
			return nil
		} else if time.Now().After(end) {
			return &fault{what, err.Error()}
		}
	}
}
