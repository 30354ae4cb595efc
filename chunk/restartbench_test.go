package chunk

import (
	"context"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/internal/chunkdir"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

var (
	restartChunks  = flag.Int("restart.chunks", 0, "chunks for BenchmarkRestart; 0 skips it")
	restartProgram = flag.String("restart.program", "../bin/distrifs-chunkd", "the chunkserver for BenchmarkRestart")
)

// BenchmarkRestart times a real chunkserver from exec to its first read, with cold caches. It has a
// filesystem of its own, so that unmounting evicts exactly its files. Needs root.
func BenchmarkRestart(b *testing.B) {
	if *restartChunks == 0 {
		b.Skip("run make bench-restart")
	}
	r := newRestartRig(b, *restartChunks)
	r.mountCold()
	r.start("", 0)
	r.emptyRSS = r.memory("VmRSS")
	r.stop(syscall.SIGTERM)
	r.fill()
	const coldRebuildLimit = 100_000 // beyond it, the setup would take too long
	if r.chunks <= coldRebuildLimit {
		r.mountCold()
		r.start("without an index", r.chunks)
	} else {
		r.start("no index, warm", r.chunks)
	}
	for round := range 3 {
		r.stop(syscall.SIGTERM)
		r.mountCold()
		r.start("after a clean stop", r.chunks)
		writing, began := min(1000, r.chunks/4), time.Now()
		for n := range writing {
			Must(b, r.client.Write(b.Context(), &pipeline.WriteRequest{
				Chunk: Chunk(round*writing + n + 1), Version: 1, Data: []byte("written"), Chain: []pipeline.Hop{r.hop},
			}))
		}
		fmt.Printf("\twrote to %d chunks in %.2f s\n", writing, time.Since(began).Seconds())
		r.stop(syscall.SIGKILL)
		r.mountCold()
		r.start("after a kill", r.chunks)
	}
	r.stop(syscall.SIGTERM)
}

type restartRig struct {
	b            *testing.B
	chunks       int
	image, mount string
	mounted      bool
	master       *forgetfulMaster
	address      string // of the master
	client       *pipeline.Client
	process      *exec.Cmd
	hop          pipeline.Hop
	emptyRSS     int
}

func newRestartRig(b *testing.B, chunks int) *restartRig {
	r := &restartRig{b: b, chunks: chunks, image: filepath.Join(b.TempDir(), "image"), mount: b.TempDir()}
	size := chunks*5000 + 512<<20
	if _, free, err := disk.OS.Usage(r.mount); err != nil || free < uint64(size) {
		b.Fatalf("%s needs %d MiB of free space: %v", r.mount, size>>20, err)
	}
	r.run("mkfs.ext4", "-q", "-b4096", "-m0", "-N", fmt.Sprint(chunks+10_000), "-Elazy_itable_init,lazy_journal_init", r.image, fmt.Sprintf("%dk", size>>10))
	b.Cleanup(func() {
		if r.process != nil {
			r.stop(syscall.SIGKILL)
		}
		r.unmount()
	})
	r.master = &forgetfulMaster{registered: make(chan string, 16)}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	Must(b, err)
	server := grpc.NewServer()
	RegisterLeader(server, r.master)
	go server.Serve(listener)
	b.Cleanup(server.Stop)
	r.address = listener.Addr().String()
	r.client = pipeline.NewClient(pipeline.ClientOptions{ProgressTimeout: time.Minute})
	b.Cleanup(r.client.Close)
	return r
}

func (r *restartRig) run(command ...string) {
	if output, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
		r.b.Fatalf("%s: %v: %s", command[0], err, output)
	}
}

func (r *restartRig) unmount() {
	if r.mounted {
		r.run("umount", r.mount)
		r.mounted = false
	}
}

func (r *restartRig) mountCold() {
	r.unmount()
	image, err := os.Open(r.image)
	Must(r.b, err)
	defer image.Close()
	Must(r.b, image.Sync())
	Must(r.b, unix.Fadvise(int(image.Fd()), 0, 0, unix.FADV_DONTNEED))
	r.run("mount", "-o", "loop,noinit_itable", r.image, r.mount)
	r.mounted = true
}

// fill creates chunks of 4 KiB of zeros, which need only a footer.
func (r *restartRig) fill() {
	l := chunkfile.Layout(Capacity)
	page := make([]byte, chunkfile.FooterUsed)
	for subdirectory := range 256 {
		dir, err := os.Open(filepath.Join(r.mount, chunkdir.SubdirName(subdirectory)))
		Must(r.b, err)
		for n := (subdirectory+255)%256 + 1; n <= r.chunks; n += 256 {
			fd, err := unix.Openat(int(dir.Fd()), chunkdir.ChunkPrefix+Chunk(n).String(), unix.O_CREAT|unix.O_WRONLY, 0o600)
			Must(r.b, err)
			Must(r.b, unix.Ftruncate(fd, l.FileSize()))
			_, err = unix.Pwrite(fd, (&chunkfile.Footer{Chunk: Chunk(n), Version: 1, Length: chunkfile.BlockSize, Capacity: Capacity}).Encode(page), l.FooterAt())
			Must(r.b, err)
			Must(r.b, unix.Close(fd))
		}
		Must(r.b, dir.Close())
	}
}

func (r *restartRig) start(what string, chunks int) {
	r.master.reported.Store(0)
	r.process = exec.Command(*restartProgram, "--dir", r.mount, "--master", r.address, "--listen", "127.0.0.1:0", "--log-level", "error")
	r.process.Stderr = os.Stderr
	began := time.Now()
	Must(r.b, r.process.Start())
	select {
	case address := <-r.master.registered:
		r.hop = pipeline.Hop{Node: 1, Address: address}
	case <-time.After(time.Hour):
		r.b.Fatal("the chunkserver did not register")
	}
	r.until(func() bool { // the reply to its registration is still on the way
		_, err := r.client.Read(r.b.Context(), pipeline.ReadRequest{Chunk: Chunk(max(chunks, 1)), Version: 1, From: r.hop}, make([]byte, chunkfile.BlockSize))
		return err == nil || chunks == 0 && proto.KindOf(err) == proto.NoReplica
	})
	serving, cpu := time.Since(began), r.cpu()
	r.until(func() bool { return r.master.reported.Load() == int64(chunks) })
	if chunks == 0 {
		return
	}
	perChunk := func(field string) int { return (r.memory(field) - r.emptyRSS) / chunks }
	load, _ := os.ReadFile("/proc/loadavg")
	fmt.Printf("%d chunks %-19s serves after %6.2f s (CPU %.2f s), has reported after %6.2f s; RSS a chunk %d B, peak %d B; load %s\n",
		chunks, what+":", serving.Seconds(), cpu, time.Since(began).Seconds(), perChunk("VmRSS"), perChunk("VmHWM"), strings.Fields(string(load))[0])
}

func (r *restartRig) until(done func() bool) {
	for limit := time.Now().Add(time.Minute); !done(); time.Sleep(time.Millisecond) {
		if time.Now().After(limit) {
			r.b.Fatal("the chunkserver does not serve or report its chunks")
		}
	}
}

// cpu returns the seconds that the chunkserver has used.
func (r *restartRig) cpu() float64 {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", r.process.Process.Pid))
	Must(r.b, err)
	var user, system float64 // in hundredths
	_, err = fmt.Sscan(strings.Join(strings.Fields(string(stat))[13:], " "), &user, &system)
	Must(r.b, err)
	return (user + system) / 100
}

// memory returns a field of the chunkserver's /proc status, in bytes.
func (r *restartRig) memory(field string) int {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", r.process.Process.Pid))
	Must(r.b, err)
	_, rest, _ := strings.Cut(string(status), field+":")
	var kib int
	_, err = fmt.Sscan(rest, &kib)
	Must(r.b, err)
	return kib << 10
}

func (r *restartRig) stop(signal syscall.Signal) {
	process, began := r.process, time.Now()
	r.process = nil
	Must(r.b, process.Process.Signal(signal))
	if err := process.Wait(); signal != syscall.SIGKILL {
		Must(r.b, err)
	}
	cpu := process.ProcessState.UserTime() + process.ProcessState.SystemTime()
	fmt.Printf("\t%v in %.2f s; the process used %.1f s of CPU\n", signal, time.Since(began).Seconds(), cpu.Seconds())
}

// forgetfulMaster asks for a full block report after each registration, and counts the replicas.
type forgetfulMaster struct {
	pb.UnimplementedDataNodesServer
	registered chan string // data addresses
	reported   atomic.Int64
}

func (m *forgetfulMaster) RegisterDataNode(_ context.Context, r *pb.RegisterDataNodeRequest) (*pb.RegisterDataNodeReply, error) {
	m.registered <- r.Address
	return &pb.RegisterDataNodeReply{
		Cluster: Cluster.String(), Node: 1, Epoch: 1, HeartbeatMs: 1000, DeadAfterMs: 60_000, ReportMs: 3_600_000,
		ChunkSize: Capacity, Buckets: 1024,
	}, nil
}

func (m *forgetfulMaster) Heartbeat(stream grpc.BidiStreamingServer[pb.HeartbeatRequest, pb.NodeCommand]) (err error) {
	for err == nil {
		if _, err = stream.Recv(); err == nil {
			err = stream.Send(&pb.NodeCommand{Epoch: 1, Command: &pb.NodeCommand_Acknowledge{Acknowledge: &pb.Acknowledge{}}})
		}
	}
	return err
}

func (m *forgetfulMaster) BlockReport(_ context.Context, r *pb.BlockReportRequest) (*pb.BlockReportReply, error) {
	reply := &pb.BlockReportReply{}
	for number := range r.Digests {
		reply.Wanted = append(reply.Wanted, uint32(number))
	}
	for _, bucket := range r.Buckets {
		m.reported.Add(int64(len(bucket.Replicas)))
	}
	return reply, nil
}
