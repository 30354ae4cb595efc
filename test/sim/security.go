package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Faults of a secure cluster.

var securityEpisodes = map[fault]func(*round, *rand.Rand) error{
	conversions: (*round).convert, rotations: (*round).rotateCA, revocations: (*round).revokeWriter,
	strangers: (*round).knock, exports: (*round).exportDirectory,
}

// pickSecurityFaults returns those of the next round.
func (c *cluster) pickSecurityFaults(of []fault) []fault {
	if !c.keys.secured.Load() {
		return []fault{conversions}
	}
	kinds := slices.DeleteFunc(slices.Clone(securityFaults), func(f fault) bool { return !slices.Contains(of, f) })
	return someOf(c.random, oneOf(c.random, 1, 1, 2, 3), kinds)
}

// avoidStaleMaster keeps the operator's changes from a single master that runs from a copy, which
// would forget them.
func (r *round) avoidStaleMaster() (done func()) {
	if slices.Contains(r.faults, staleMasters) && (len(r.group.members()) == 1 || slices.Contains(r.faults, resizes)) {
		return r.group.takeTurn()
	}
	return func() {}
}

// rotateCA replaces the CA, sometimes without waiting for peers, and sometimes twice in a row.
func (r *round) rotateCA(random *rand.Rand) error {
	defer r.avoidStaleMaster()()
	for range oneOf(random, 1, 1, 2) {
		before := r.keys.generation.Load()
		if before >= auth.MaxLineage-2 {
			return nil // a machine that has been off all along could not return
		}
		req := &pb.RotateCARequest{Force: random.IntN(4) == 0}
		r.history.note("the operator rotates the CA, force %v", req.Force)
		err := r.administer(healTime, func(ctx context.Context, conn *leader.Conn) error {
			reply, err := pb.NewSecurityClient(conn).RotateCA(ctx, req)
			if req.Generation = max(req.Generation, reply.GetGeneration()); err == nil && !reply.Done {
				return fmt.Errorf("waiting for %v", reply.Waiting)
			}
			return proto.FromStatus(err)
		})
		if err != nil {
			return err
		}
		if req.Generation <= max(1, before) {
			return fmt.Errorf("the rotation ended with generation %d, after %d", req.Generation, before)
		}
		r.keys.generation.Store(req.Generation)
		r.history.note("only CA %d is trusted", req.Generation)
		r.history.count("rotations of the CA")
		time.Sleep(upTo(random, time.Second))
	}
	return nil
}

// outcast is a client that goes on working while its identity is revoked.
type outcast struct {
	*round
	mount    *mount
	threat   atomic.Bool               // the revocation has been requested
	deadline atomic.Pointer[time.Time] // no call that begins later may succeed
}

const (
	outcastRecord = 100      // bytes per write
	outcastSpace  = 64 << 10 // that it may overwrite, which needs no master
)

// revokeWriter revokes a client that is writing a file of its own and reading those of the workers.
// It must be shut out within a lease time, and what it has synced must stay.
func (r *round) revokeWriter(random *rand.Rand) error {
	defer r.avoidStaleMaster()()
	m, identity, err := r.guest("outcast", nil)
	if err != nil {
		return err
	}
	defer m.close() // which fails
	f, err := r.createFile(m, 0)
	if err == nil && coin(random) {
		err = writeSynced(f, run{outcastSpace, 2}, 0)
	}
	if err = errors.Join(err, r.load.open(m)); err != nil {
		return err
	}
	o := &outcast{round: r, mount: m}
	var synced, inTime int64
	var calls sync.WaitGroup
	writer, reader, name := fork(random), fork(random), oneOf(random, dataFiles...)
	calls.Go(func() {
		o.repeat(writer, "write", func(late bool) error {
			off := synced // a failed write is repeated
			if late {
				off = inTime
			} else {
				inTime = off + outcastRecord
			}
			err := writeSynced(f, run{outcastRecord, 1}, off)
			if err == nil {
				synced += outcastRecord
			}
			return err
		})
	})
	id := mountCount + int(r.cluster.names.Add(1))
	calls.Go(func() { o.repeat(reader, "read", func(bool) error { return o.read(id, name) }) })
	time.Sleep(upTo(random, 2*time.Second))
	err = o.revoke(identity)
	if calls.Wait(); err != nil {
		return err
	}
	got, err := r.mounts[0].readAll(f.Inode())
	written := int64(0)
	if len(got) > 0 && got[0].number == 1 {
		written = got[0].n
	}
	if err == nil && (written < synced || written > inTime) {
		err = fmt.Errorf("its file reads [%v], but it synced %d bytes and wrote at most %d in time", got, synced, inTime)
	}
	if again, refused := r.dial(context.Background(), m.process.host, time.Second); refused == nil {
		err = errors.Join(err, errors.New("it can mount again"), again.close())
	}
	return err
}

func (o *outcast) revoke(identity string) error {
	o.history.note("the operator revokes %s", o.mount.process.host)
	o.threat.Store(true)
	err := o.administer(healTime, func(ctx context.Context, conn *leader.Conn) error {
		_, err := pb.NewSecurityClient(conn).RevokeIdentity(ctx, &pb.RevokeRequest{Name: identity})
		return proto.FromStatus(err)
	})
	o.deadline.Store(new(time.Now().Add(leaseTime)))
	o.history.note("%s is revoked", o.mount.process.host)
	o.history.count("revocations")
	return err
}

// repeat makes calls until one has begun after the deadline.
func (o *outcast) repeat(random *rand.Rand, what string, call func(late bool) error) {
	for late := false; !late; time.Sleep(upTo(random, time.Second)) {
		deadline := o.deadline.Load()
		late = deadline != nil && time.Now().After(*deadline)
		began := time.Now()
		switch err := call(late); {
		case time.Since(began) >= healTime:
			o.history.violate(fmt.Errorf("%s is not told of its revocation: %s: %w", o.mount.process.host, what, err))
		case late && err == nil:
			o.history.violate(fmt.Errorf("%s can %s a lease time after its revocation", o.mount.process.host, what))
		case err != nil && !o.threat.Load():
			o.history.violate(fmt.Errorf("%s cannot %s before its revocation: %w", o.mount.process.host, what, err))
		}
	}
}

// read adds its successes to the history, so that a cache that outlives its lease is found.
func (o *outcast) read(worker int, name string) error {
	call := fileCall{what: "size"}
	noted := o.history.begin(worker, name, call)
	output, err := o.mount.file(name, call)
	if err != nil {
		o.history.refuse(noted, err)
	} else {
		o.history.end(noted, output, nil)
	}
	return err
}

// exportDirectory exports the workers' names, and then a directory in which a client is creating
// files. A client of that export must find all of those, and nothing else.
func (r *round) exportDirectory(random *rand.Rand) error {
	defer r.avoidStaleMaster()()
	r.history.note("the operator exports %s/%s", workPath, namesDir)
	if err := r.administer(healTime, func(ctx context.Context, conn *leader.Conn) error {
		_, err := createToken(ctx, conn, auth.RoleClient, &pb.Export{Path: workPath + "/" + namesDir})
		return err
	}); err != nil {
		return fmt.Errorf("export %s/%s: %w", workPath, namesDir, err)
	}
	owner, err := r.visitor("owner")
	if err != nil {
		return err
	}
	defer owner.close()
	var files *creator
	if err := r.withSpace(func() (err error) { files, err = r.newCreator(owner); return err }); err != nil {
		return err
	}
	var exported atomic.Bool
	created, own := make(chan error, 1), fork(random)
	go func() {
		var err error
		for pause := time.Millisecond; err == nil && !exported.Load(); pause = min(2*pause, 2*time.Second) {
			err = files.create()
			time.Sleep(upTo(own, pause))
		}
		created <- err
	}()
	r.history.note("the operator exports /%s", files.name)
	tenant, _, err := r.guest("tenant", &pb.Export{Path: "/" + files.name, ReadOnly: coin(random)})
	exported.Store(true)
	if err != nil {
		return errors.Join(err, <-created)
	}
	defer tenant.close()
	r.history.count("exports")
	if err := <-created; err != nil {
		return err
	}
	return errors.Join(files.verify(tenant), r.checkEdge(files, tenant))
}

// checkEdge checks that neither a file's owner nor the tenant gets across the edge of the export.
func (r *round) checkEdge(files *creator, tenant *mount) error {
	if f, err := tenant.client.OpenInode(context.Background(), root, r.load.inodes[logFile], unix.O_RDONLY); err == nil {
		return errors.Join(errors.New("a client has opened a file outside its export"), f.Close())
	}
	if len(files.closed) == 0 {
		return nil // the master's disk was full
	}
	name := files.closed[0]
	_, err := files.mount.client.Rename(context.Background(), root, files.dir, name, proto.RootInode, name, 0)
	if proto.KindOf(err) != proto.CrossDevice && !r.refusedForSpace(err) {
		return fmt.Errorf("rename out of an export: want EXDEV, got %v", err)
	}
	return nil
}
