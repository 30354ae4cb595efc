package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func (c *cluster) setQuota(req *pb.SetQuotaRequest) error {
	req.Caller = &pb.Caller{}
	return c.administer(healTime, func(ctx context.Context, conn *leader.Conn) error {
		_, err := pb.NewVolumesClient(conn).SetQuota(ctx, req)
		return proto.FromStatus(err)
	})
}

// limitAll sets a quota that is never reached, so that all the workers' changes spend credit.
func (c *cluster) limitAll() error {
	return c.setQuota(&pb.SetQuotaRequest{Path: []byte("/"), MaxBytes: new(uint64(1 << 50)), MaxInodes: new(uint64(1 << 30))})
}

// filler is a client that writes into a directory with a quota.
type filler struct {
	*round
	mount  *mount
	random *rand.Rand
	owner  client.Cred
	files  []filledFile
}

type filledFile struct {
	name    string
	ino     proto.InodeID
	content content // of the writes that have succeeded
}

// fillQuota has two clients race towards a quota while the round's other faults happen. They must
// reach it exactly, keep all that was accepted, and be able to reuse what is deleted.
func (r *round) fillQuota(random *rand.Rand) error {
	defer r.avoidStaleMaster()()
	var fillers [2]*filler
	for i := range fillers {
		m, err := r.visitor("filler")
		if err != nil {
			return err
		}
		defer m.close()
		fillers[i] = &filler{round: r, mount: m, random: fork(random), owner: root}
	}
	ctx, first, name := context.Background(), fillers[0].mount.client, r.uniqueName("quota")
	var dir client.Attr
	if err := r.withSpace(func() (err error) { dir, err = first.Mkdir(ctx, root, proto.RootInode, name, 0o777); return err }); err != nil {
		return err
	}
	req := &pb.SetQuotaRequest{Path: []byte("/" + name), Scope: pb.QuotaScope(random.IntN(5))}
	if req.Scope == pb.QuotaScope_QUOTA_EVERY_USER { // but for root, who otherwise owns everything
		fillers[0].owner, fillers[1].owner = client.Cred{UID: 1000}, client.Cred{UID: 1000}
	}
	// A total counts what the snapshots around it keep, so it is reached exactly only without them.
	if req.Scope == pb.QuotaScope_QUOTA_TOTAL && slices.Contains(r.faults, snapshots) {
		req.Scope = pb.QuotaScope_QUOTA_VOLUME
	}
	if req.Scope == pb.QuotaScope_QUOTA_TOTAL || coin(random) {
		req.MaxBytes = new((8 + random.Uint64N(60)) * proto.BlockSize)
	} else {
		req.MaxInodes = new(4 + random.Uint64N(20))
	}
	r.history.note("the operator sets a quota: %v", req)
	if err := r.setQuota(req); err != nil {
		return fmt.Errorf("set a quota: %w", err)
	}
	second := make(chan error)
	go func() { second <- fillers[1].fill(dir.Inode) }()
	if err := errors.Join(fillers[0].fill(dir.Inode), <-second); err != nil {
		return err
	}
	r.history.count("quotas reached")
	if err := checkFilled(fillers, req); err != nil {
		return err
	}
	for _, f := range fillers {
		for _, file := range f.files {
			if err := r.withSpace(func() error { return first.Unlink(ctx, root, dir.Inode, file.name) }); err != nil {
				return fmt.Errorf("unlink at the limit: %w", err)
			}
		}
		f.files = nil
	}
	// Faults can delay the close or the freeing of a file, which counts until then.
	for began := time.Now(); len(fillers[1].files) == 0 || fillers[1].files[len(fillers[1].files)-1].content == nil; time.Sleep(time.Second) {
		if _, err := fillers[1].addFile(dir.Inode); err != nil || time.Since(began) > healTime {
			return errors.Join(errors.New("deleted files leave no room in the quota"), err)
		}
	}
	return nil
}

func (f *filler) fill(dir proto.InodeID) error {
	for {
		if full, err := f.addFile(dir); full || err != nil {
			return err
		}
	}
}

// addFile creates a file and writes blocks to it. Only those two calls may exceed the quota.
func (f *filler) addFile(dir proto.InodeID) (full bool, err error) {
	file := filledFile{name: f.uniqueName("file")}
	var open *client.File
	err = f.withSpace(func() (err error) {
		open, err = f.mount.client.CreateInode(context.Background(), f.owner, dir, file.name, 0o666, unix.O_RDWR)
		return err
	})
	if full = proto.KindOf(err) == proto.QuotaExceeded; full {
		return true, nil
	} else if err != nil {
		return false, err
	}
	file.ino = open.Inode()
	for blocks := 1 + f.random.IntN(8); blocks > 0 && err == nil; blocks-- {
		time.Sleep(upTo(f.random, oneOf(f.random, time.Millisecond, 300*time.Millisecond)))
		if err = writeRun(open, run{proto.BlockSize, 1}, file.content.size()); err == nil {
			file.content = file.content.add(proto.BlockSize, 1)
		}
	}
	if full = proto.KindOf(err) == proto.QuotaExceeded; full {
		err = nil
	}
	f.files = append(f.files, file)
	return full, errors.Join(err, open.Close())
}

// checkFilled compares what was accepted with the files, the counters and the limit.
func checkFilled(fillers [2]*filler, quota *pb.SetQuotaRequest) error {
	inodes, bytes := uint64(1), uint64(0)
	for i, f := range fillers {
		for _, file := range f.files {
			inodes, bytes = inodes+1, bytes+uint64(file.content.size())
			if err := fillers[1-i].mount.expect(file.ino, file.content); err != nil {
				return err
			}
		}
	}
	charged := inodes
	if fillers[0].owner.UID != root.UID { // the directory is root's
		charged--
	}
	if bytes != quota.GetMaxBytes() && charged != quota.GetMaxInodes() {
		return fmt.Errorf("%d inodes and %d bytes were accepted under the quota %v", inodes, bytes, quota)
	}
	reply, err := fillers[0].mount.client.Volume(context.Background(), string(quota.Path))
	if err != nil {
		return err
	}
	if whole := reply.Volume.Accounts[0]; whole.Inodes != inodes || whole.Bytes != bytes {
		return fmt.Errorf("%d inodes and %d bytes were accepted, but the master counts %v", inodes, bytes, whole)
	}
	return nil
}
