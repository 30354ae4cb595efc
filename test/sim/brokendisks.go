package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// diskFault is a way in which a disk stays broken.
type diskFault struct {
	name     string
	lastCopy string // the state in which a file ends that has its only replica there
	call     func(diskCall) error
}

type diskCall struct {
	op    disk.Op
	file  string
	since time.Duration // the fault began
	cured <-chan struct{}
}

var diskFaults = []diskFault{
	{"is dead", "lost", func(c diskCall) error {
		return failIf(slices.Contains([]disk.Op{disk.OpOpen, disk.OpRead, disk.OpWrite, disk.OpSync}, c.op), syscall.EIO)
	}},
	// Only the probe really waits, because calls on chunks hold mutexes. They fail in a way that
	// says nothing about the disk.
	{"hangs", "lost", func(c diskCall) error {
		if c.file == "probe" {
			<-c.cured
		}
		return failIf(strings.HasPrefix(c.file, "chunk-") && c.op != disk.OpSync, syscall.ENOMEM)
	}},
	{"is read-only", "ok", func(c diskCall) error { return failIf(c.op == disk.OpWrite, syscall.EROFS) }},
	{"has failed once", "ok", func(c diskCall) error {
		return failIf(c.op == disk.OpWrite && c.file == "probe" && c.since < 12*time.Second, syscall.EIO)
	}},
}

func failIf(fails bool, err error) error {
	if fails {
		return err
	}
	return nil
}

// breakDisk applies a fault until cure is called, which also restarts the chunkserver.
func (m *machine) breakDisk(f diskFault) (cure func()) {
	fs, began, cured := m.view(nil).disk, time.Now(), make(chan struct{})
	fs.SetHook(func(op disk.Op, name string) error {
		return f.call(diskCall{op, path.Base(name), time.Since(began), cured})
	})
	return func() {
		m.kill()
		fs.SetHook(nil)
		close(cured)
		m.start()
	}
}

const (
	// restoreTime bounds how long it takes to notice a broken disk and repair its chunks.
	restoreTime = time.Minute
	// settleTime is enough for written chunks to be synced and closed, and to be erasure-coded.
	settleTime = 20 * time.Second

	exposedDir = "/exposed"
	busyFile   = exposedDir + "/busy"
)

// exposed is the files whose disk checkBrokenDisk breaks.
type exposed struct {
	*cluster
	operator *mount
	dir      proto.InodeID
	files    map[string]*archivedFile // by path
}

// checkBrokenDisk runs after the last round. The disk of one replica of a busy file breaks, and with
// drain the server of another is decommissioned. Repair must do all that can be done, the reports
// must agree with what can be read, and nothing may be missing once the disk works again.
func (c *cluster) checkBrokenDisk(operator *mount, fault diskFault, drain bool) error {
	e := &exposed{cluster: c, operator: operator, files: map[string]*archivedFile{}}
	if err := errors.Join(c.healed(operator, false), e.create()); err != nil {
		return err
	}
	time.Sleep(settleTime)
	before, err := e.locate()
	if err != nil {
		return err
	}
	broken, drained := before[busyFile].Copies[0], before[busyFile].Copies[1].Node
	want := map[string]string{}
	for name, chunk := range before {
		if want[name] = "ok"; len(chunk.Copies) == 1 && chunk.Copies[0].Node == broken.Node {
			want[name] = fault.lastCopy
			c.history.count("last copies on a broken disk")
		}
	}
	stopWriter := e.keepWriting()
	if err = c.operate(pb.Move_MOVE_DECOMMISSION, drained, drain); proto.KindOf(err) == proto.Busy { // a policy needs it
		err = nil
	}
	victim := c.chunks[slices.IndexFunc(c.chunks, func(m *machine) bool { return address(m.name) == broken.Address })]
	c.history.note("the disk of %s %s", victim.name, fault.name)
	cure := victim.breakDisk(fault)
	time.Sleep(restoreTime)
	err = errors.Join(err, e.checkReports(want, broken.Node), stopWriter(), e.checkReads(want))
	cure()
	return errors.Join(err, c.operate(pb.Move_MOVE_DECOMMISSION, drained, false), c.healed(operator, false), e.checkReads(nil))
}

func (e *exposed) create() error {
	dir, err := e.operator.client.Mkdir(context.Background(), root, proto.RootInode, path.Base(exposedDir), 0o777)
	if err != nil {
		return err
	}
	e.dir = dir.Inode
	err = e.add(busyFile, proto.Policy{Replicas: replicas}, 100)
	for i := range chunkServers {
		err = errors.Join(err, e.add(fmt.Sprint(exposedDir, "/single", i), proto.Policy{Replicas: 1}, 100))
	}
	if e.hosts() == chunkServers { // three remain
		err = errors.Join(err, e.add(exposedDir+"/coded", proto.Policy{Data: 2, Parity: 1}, chunkSize))
	}
	return err
}

func (e *exposed) add(name string, policy proto.Policy, size int) error {
	ctx := context.Background()
	if _, err := e.operator.client.SetPolicy(ctx, exposedDir, &policy, false); err != nil {
		return err
	}
	f, err := e.operator.client.CreateInode(ctx, root, e.dir, path.Base(name), 0o666, unix.O_RDWR)
	if err != nil {
		return err
	}
	e.files[name] = &archivedFile{ino: f.Inode()}
	return errors.Join(e.files[name].write(f, e.random, 0, size), f.Sync(ctx), f.Close())
}

// keepWriting never lets the busy file become idle.
func (e *exposed) keepWriting() (stop func() error) {
	file, random := e.files[busyFile], fork(e.random)
	stopped, result := make(chan struct{}), make(chan error)
	go func() {
		result <- e.operator.with(file.ino, unix.O_RDWR, func(f *client.File) (err error) {
			for err == nil {
				err = errors.Join(file.write(f, random, 0, 100), f.Sync(context.Background()))
				select {
				case <-stopped:
					return err
				case <-time.After(time.Second):
				}
			}
			return fmt.Errorf("write to the busy file: %w", err)
		})
	}()
	return func() error { close(stopped); return <-result }
}

// locate returns what 'distrifs files' says of the one chunk of each file.
func (e *exposed) locate() (map[string]*pb.FoundChunk, error) {
	chunks := map[string]*pb.FoundChunk{}
	below := &pb.FindFilesRequest_Below{Below: &pb.Subtree{Inode: uint64(e.dir), Path: []byte(exposedDir)}}
	return chunks, e.administer(healTime, func(ctx context.Context, conn *leader.Conn) error {
		stream, err := pb.NewInquiriesClient(conn).FindFiles(ctx, &pb.FindFilesRequest{Selection: below})
		for err == nil {
			var reply *pb.FindFilesReply
			reply, err = stream.Recv()
			for _, file := range reply.GetFiles() {
				chunks[string(file.Path)] = file.Chunks[0]
			}
		}
		return failIf(!errors.Is(err, io.EOF), err)
	})
}

// checkReports compares files, fsck, status and health with the wanted state of each file.
func (e *exposed) checkReports(want map[string]string, broken uint32) error {
	ctx, found := context.Background(), map[string]string{}
	chunks, err := e.locate()
	status, statusErr := e.operator.client.Status(ctx)
	_, fsckErr := e.operator.client.Fsck(ctx, false, func(f *pb.FsckFinding) {
		found[f.Path] += map[pb.FsckKind]string{pb.FsckKind_FSCK_LOST: "lost", pb.FsckKind_FSCK_UNDER_REPLICATED: "degraded"}[f.Kind]
	})
	if err = errors.Join(err, statusErr, fsckErr); err != nil {
		return err
	}
	count := map[string]uint64{}
	for name, state := range want {
		count[state]++
		remains := slices.ContainsFunc(chunks[name].Copies, func(c *pb.FoundCopy) bool { return c.Node == broken || c.State == "leaving" })
		if chunks[name].State != state || cmp.Or(found[name], "ok") != state || remains != (state != "ok") {
			return fmt.Errorf("%s should be %s, but fsck says %q and files says %v; repair: %v", name, state, found[name], chunks[name], status.Repair)
		}
	}
	// The policies of other files may need more chunkservers than are left.
	v := diagnosis.Of(status, time.Now())
	if status.Chunks.Missing != count["lost"] || status.Chunks.UnderReplicated < count["degraded"] || problem(v, "failed_disks") == "" ||
		(problem(v, "missing_chunks") != "") != (count["lost"] > 0) || count["ok"] < uint64(len(want)) && strings.Contains(v.Headline, "safe") {
		return fmt.Errorf("the files are %v, but status says %v and health says %v", count, status.Chunks, v)
	}
	return nil
}

// checkReads requires that a new client can read exactly the files that are not lost.
func (e *exposed) checkReads(states map[string]string) error {
	reader, err := e.dial(context.Background(), e.uniqueName("reader"), leaseTime)
	if err != nil {
		return err
	}
	defer reader.close()
	for _, name := range slices.Sorted(maps.Keys(e.files)) {
		if err := e.files[name].verify(reader); (err != nil) != (states[name] == "lost") {
			return fmt.Errorf("%s is %s, but reading it gives: %v", name, cmp.Or(states[name], "on a working disk"), err)
		}
	}
	return nil
}
