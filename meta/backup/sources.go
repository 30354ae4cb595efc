package backup

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/storedbackup"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// candidate is a backup or a master's directory.
type candidate struct {
	path    string
	cluster proto.ClusterID
	rank    *pb.StoredBackup // nil: unknown until it is read
	stored  bool             // it has a name that a chunkserver gives, and the rank is from that
	end     state.Position   // zero: it was not read for its rank
}

func candidateAt(path string) candidate {
	cluster, rank := storedbackup.Parse(filepath.Base(path))
	return candidate{path: path, cluster: cluster, rank: rank, stored: rank != nil}
}

// candidatesIn returns the source itself, or the backups that a chunkserver keeps in it.
func candidatesIn(fsys disk.FS, source string) (list []candidate, err error) {
	var names []string
	for _, dir := range []string{source, filepath.Join(source, storedbackup.Dir)} {
		entries, _ := fsys.ReadDir(dir) // reading the source reports an error
		for _, e := range entries {
			if c := candidateAt(filepath.Join(dir, e.Name())); c.stored {
				list = append(list, c)
			} else if dir == source {
				names = append(names, e.Name())
			}
		}
	}
	switch {
	case len(list) > 0:
		return list, nil
	case slices.Contains(names, "superblock") && !slices.ContainsFunc(names, func(n string) bool { return strings.HasPrefix(n, "master-") }):
		return nil, refusal(proto.NotFound, "this chunkserver's directory has no backup; "+
			"name its other disks, or those of the chunkservers with the lowest numbers")
	}
	return []candidate{candidateAt(source)}, nil
}

// loaded is a source that was read.
type loaded struct {
	Choice
	state *state.State
	proof []byte // see security.RestoreCommands
}

func (c candidate) read(fsys disk.FS) (l loaded, err error) {
	l.state, l.Info, err = readSource(fsys, c.path)
	switch {
	case err != nil:
		return loaded{}, err
	case l.Cluster == proto.ClusterID{} || l.Index == 0:
		return loaded{}, refusal(proto.Invalid, "it holds no master's log or checkpoint; if it is a directory of backups, name one of its files")
	case !c.stored:
		return l, nil
	case l.Cluster != c.cluster || storedbackup.Compare(rankOf(l.Info), c.rank) != 0:
		return loaded{}, refusal(proto.Damaged, "the backup is not the one that its name describes")
	}
	l.proof = slices.Concat(l.digest[:], c.rank.Mac)
	return l, nil
}

func rankOf(info Info) *pb.StoredBackup {
	return &pb.StoredBackup{Start: info.Epoch.Start(), Index: info.Index}
}

// readNewest reads the newest intact backup or directory among the sources.
func readNewest(o RestoreOptions, sources []string) (loaded, error) {
	var list []candidate
	var faults []error
	skip := func(path string, err error) {
		if path != o.Source || len(sources) > 1 { // the caller names a single source
			err = fmt.Errorf("%s: %w", path, err)
		}
		faults = append(faults, err)
	}
	for _, source := range sources {
		found, err := candidatesIn(o.FS, source)
		if list = append(list, found...); err != nil {
			skip(source, err)
		}
	}
	if len(list) > 1 {
		var err error
		if list, err = newestFirst(o, list, skip); err != nil {
			return loaded{}, err
		}
	}
	for i, c := range list {
		l, err := c.read(o.FS)
		if err == nil && o.Cluster != (proto.ClusterID{}) && o.Cluster != l.Cluster {
			err = otherCluster(l.Cluster, o.Cluster)
		}
		if err == nil {
			l.Path, l.Skipped = c.path, faults
			return l, l.checkIncludes(list[i+1:])
		}
		skip(c.path, err)
	}
	if len(faults) == 1 {
		return loaded{}, faults[0]
	}
	return loaded{}, errors.Join(faults...)
}

// checkIncludes refuses a choice that lacks records of an older source, unless a restore has given
// those up. A leader that an old disk has elected begins a later epoch on a shorter log.
func (l loaded) checkIncludes(older []candidate) error {
	for _, c := range older {
		if c.end.Epoch != 0 && c.end.Epoch >= l.state.LastRestore().Epoch && !state.Includes(l.state, c.end) {
			return refusal(proto.Invalid, "%s is the newest, but lacks records that %s has: name only one of them. "+
				"Take %[2]s if the masters refused to serve because one had an old copy of its directory, and otherwise %[1]s", l.Path, c.path)
		}
	}
	return nil
}

func otherCluster(is, wanted proto.ClusterID) error {
	return refusal(proto.WrongCluster, "it belongs to cluster %v, not %v", is, wanted)
}

// newestFirst sorts the candidates, and leaves out those that are unreadable or of another cluster.
func newestFirst(o RestoreOptions, all []candidate, skip func(string, error)) (list []candidate, err error) {
	for _, c := range all {
		if c.rank == nil {
			l, err := c.read(o.FS)
			if err != nil {
				skip(c.path, err)
				continue
			}
			c.cluster, c.rank, c.end = l.Cluster, rankOf(l.Info), state.Position{Epoch: l.Epoch, Index: l.Index}
		}
		switch {
		case o.Cluster != proto.ClusterID{} && c.cluster != o.Cluster:
			skip(c.path, otherCluster(c.cluster, o.Cluster))
		case len(list) > 0 && c.cluster != list[0].cluster:
			return nil, refusal(proto.WrongCluster, "there are backups of the clusters %v and %v; choose one with --cluster", list[0].cluster, c.cluster)
		default:
			list = append(list, c)
		}
	}
	slices.SortStableFunc(list, func(a, b candidate) int { return storedbackup.Compare(b.rank, a.rank) })
	return list, nil
}
