package sim

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/tools/mirror"
	"github.com/distrifs/distrifs/internal/tools/treesync"
	"github.com/distrifs/distrifs/meta/backup"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	mirrorPath     = "/mirror"
	snapshotWorker = -1 // in the history
)

// features keeps every feature busy on the workers' files. None of it is a fault, so the workers must
// not notice. Each activity has its own goroutine and fields.
type features struct {
	*cluster
	operator *mount
	target   *mount // of the mirror, which locks its volume
	shipper  *shipper
	kept     string // the last snapshot
}

type activity struct {
	name  string
	usual time.Duration // pause between its steps
	step  func(*rand.Rand) error
}

func (f *features) activities() []activity {
	return []activity{
		{"snapshots of the workers' files", 16 * time.Second, f.snapshots},
		{"the mirror", 60 * time.Second, func(*rand.Rand) error { return f.mirror(context.Background()) }},
		{"the workers' policy", 30 * time.Second, f.changePolicy},
		{"backups", 90 * time.Second, f.backUp},
		{"the log shipper", 8 * time.Second, f.shipper.step},
	}
}

// turnFeaturesOn sets quotas that are never reached and a trash, on the workers' volume or the root.
func (c *cluster) turnFeaturesOn() (*features, error) {
	ctx, operator := context.Background(), c.mounts[0].client
	if _, err := operator.SetQuota(ctx, oneOf(c.random, "/", workPath), client.Quota{Bytes: new(uint64(1 << 50)), Inodes: new(uint64(1 << 30))}); err != nil {
		return nil, err
	}
	more := client.Quota{Scope: oneOf(c.random, pb.QuotaScope_QUOTA_TOTAL, pb.QuotaScope_QUOTA_USER), Bytes: new(uint64(1 << 50))}
	if _, err := operator.SetQuota(ctx, "/", more); err != nil {
		return nil, err
	}
	if _, err := operator.SetTrash(ctx, oneOf(c.random, "/", workPath), oneOf(c.random, time.Minute, 24*time.Hour), 0); err != nil {
		return nil, err
	}
	if _, err := operator.MakeVolume(ctx, workPath); err != nil {
		return nil, err
	}
	p := &process{host: "client-mirror", network: c.network} // the name gives it the operator's credentials
	opts := c.clientOptions(p, healTime)
	opts.NamesBehind, opts.PermissionsChecked, opts.KeepSetIDs, opts.Atime = true, false, false, client.NoAtime
	target, err := client.Dial(ctx, c.group.addresses(nil), opts)
	if err != nil {
		p.kill()
		return nil, err
	}
	f := &features{cluster: c, operator: c.mounts[0], target: &mount{process: p, client: target}}
	if f.shipper, err = c.newShipper(f.operator); err != nil {
		return nil, errors.Join(err, f.target.close())
	}
	return f, nil
}

func (f *features) close() error {
	if f == nil {
		return nil
	}
	return errors.Join(f.target.close(), f.shipper.reader.close())
}

// snapshots takes one snapshot or a few back to back, and deletes each after the next.
func (f *features) snapshots(random *rand.Rand) error {
	for range oneOf(random, 1, 1, 1, 3) {
		name, err := f.readBySnapshot(oneOf(random, dataFiles...))
		if err == nil && random.IntN(10) == 0 {
			err = f.clone(name)
		}
		if err == nil && f.kept != "" {
			err = f.dropSnapshot(workPath, f.kept)
		}
		if f.kept = name; err != nil {
			return err
		}
	}
	return nil
}

// readBySnapshot takes a snapshot. In the history, that is a read of a file between the request and
// the reply, with what the snapshot holds as its result.
func (f *features) readBySnapshot(file string) (name string, err error) {
	read := fileCall{what: "read", n: 3 * chunkSize}
	noted := f.history.begin(snapshotWorker, file, read)
	s, err := f.takeSnapshot(workPath)
	if f.history.end(noted, content{}, err); err != nil {
		return "", err
	}
	f.history.count("snapshots of the workers' files")
	attr, err := f.operator.client.Stat(context.Background(), path.Join(s.path(), file))
	var output any
	if err == nil {
		err = f.operator.with(attr.Inode, unix.O_RDONLY, func(open *client.File) (err error) {
			output, err = (&mount{files: map[string]*client.File{file: open}}).file(file, read)
			return err
		})
	}
	f.history.amend(noted, output, err)
	return s.name, err
}

// clone copies a snapshot, compares the two, and dissolves and removes the copy.
func (f *features) clone(snapshot string) error {
	ctx, c, from := context.Background(), f.operator.client, path.Join(workPath, ".snapshots", snapshot)
	list, err := c.Snapshots(ctx, workPath, false)
	if err != nil {
		return err
	}
	entry := list.Snapshots[slices.IndexFunc(list.Snapshots, func(s *pb.SnapshotEntry) bool { return s.Name == snapshot })]
	var to string
	if err := f.asOperator(func(*client.Client) error {
		to = f.uniqueName("copy")
		dir, err := c.Mkdir(ctx, root, proto.RootInode, to, 0o777)
		if err != nil {
			return err
		}
		return (&treesync.Clone{Client: c, Path: workPath, Snapshot: entry}).Fill(ctx, proto.RootInode, dir.Inode)
	}); err != nil {
		return fmt.Errorf("clone %s: %w", from, err)
	}
	f.history.count("clones of the workers' files")
	if err := f.operator.compareTrees(from, "/"+to); err != nil {
		return err
	}
	if err := f.asOperator(func(*client.Client) error {
		_, err := c.DissolveVolume(ctx, "/"+to, false)
		return err
	}); err != nil {
		return fmt.Errorf("dissolve the clone: %w", err)
	}
	return f.withSpace(func() error { return c.RemoveTree(ctx, "/"+to, nil) })
}

// mirror runs rounds until one is complete.
func (f *features) mirror(ctx context.Context) error {
	return f.asOperator(func(*client.Client) error {
		return mirror.Run(ctx, func(_ context.Context, use func(source, target mirror.End) error) error {
			return use(mirror.End{Client: f.operator.client, Path: workPath, Name: ":" + workPath}, mirror.End{Client: f.target.client, Path: mirrorPath, Name: ":" + mirrorPath})
		}, mirror.Options{Keep: 1, Done: func(r mirror.Round) {
			f.history.note("the mirror has made %s", r.Snapshot)
			f.history.count("mirror rounds")
		}})
	})
}

// changePolicy chooses among the policies that survive as much as three replicas do.
func (f *features) changePolicy(random *rand.Rand) error {
	choices := []*proto.Policy{nil, {Replicas: replicas, MinReplicas: minReplicas}}
	for _, p := range f.placeablePolicies() {
		if int(p.Replicas) <= f.hosts() && (f.racks || p.Label == "" && p.Spread != proto.SpreadRack) {
			choices = append(choices, &p)
		}
	}
	policy := oneOf(random, choices...)
	err := f.withSpace(func() error {
		_, err := f.operator.client.SetPolicy(context.Background(), workPath, policy, true)
		return err
	})
	f.history.note("%s gets the policy %v: %v", workPath, policy, err)
	switch proto.KindOf(err) {
	case proto.OK:
		f.history.count("changes of the workers' policy")
	case proto.Invalid, proto.Busy: // faults have left too few chunkservers, or the last change goes on
		return nil
	}
	return err
}

// backUp takes a backup of the masters, from which a master's directory must be restorable.
func (f *features) backUp(*rand.Rand) error {
	store := disk.NewMem()
	if err := f.asOperator(func(operator *client.Client) error {
		_, err := backup.Save(store, "/backup", func(w io.Writer) error { return operator.Backup(context.Background(), w) })
		return err
	}); err != nil {
		return err
	}
	f.history.count("backups")
	_, err := backup.Restore(backup.RestoreOptions{FS: store, Source: "/backup", Dir: "/master", Now: time.Now()})
	return err
}

// finish runs when nothing writes any more. One more round must make the mirror equal to its source.
func (f *features) finish(ctx context.Context) error {
	if f == nil {
		return nil
	}
	if err := f.mirror(ctx); err != nil {
		return fmt.Errorf("the last mirror round: %w", err)
	}
	return f.operator.compareTrees(workPath, mirrorPath)
}

func (m *mount) compareTrees(a, b string) error {
	first, second := map[string]uint64{}, map[string]uint64{}
	if err := errors.Join(m.hashTree(a, "", first), m.hashTree(b, "", second)); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(first)) {
		if first[name] != second[name] {
			return fmt.Errorf("%s differs between %s and %s", name, a, b)
		}
	}
	if len(first) != len(second) {
		return fmt.Errorf("%s has %d files, and %s has %d", a, len(first), b, len(second))
	}
	return nil
}

func (m *mount) hashTree(top, dir string, hashes map[string]uint64) error {
	entries, err := m.client.List(context.Background(), path.Join(top, dir))
	for _, e := range entries {
		if err == nil && e.Type == unix.S_IFDIR {
			err = m.hashTree(top, path.Join(dir, e.Name), hashes)
		}
	}
	if err != nil {
		return err
	}
	return m.eachFile(path.Join(top, dir), func(name string, data []byte) { hashes[path.Join(dir, name)] = hash(data) })
}

var hashSeed = maphash.MakeSeed()

// hash stands for a file's bytes. A CRC would not, because pages have equal ones.
func hash(data []byte) uint64 { return maphash.Bytes(hashSeed, data) }
