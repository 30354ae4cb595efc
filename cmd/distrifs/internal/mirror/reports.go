package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/volumepath"
	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/tools/mirror"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const timeFormat = "2006-01-02 15:04:05 MST"

// endStatus is a mirror as one of its ends knows it.
type endStatus struct {
	mirror.Status
	at mirror.End
}

func status(ctx context.Context, v *invocation) (err error) {
	var all []endStatus
	add := func(at mirror.End, list []mirror.Status, err error) error {
		for _, s := range list {
			if err == nil {
				all = append(all, endStatus{s, at})
			}
		}
		return err
	}
	addAll := func(at mirror.End) error {
		list, err := mirror.StatusOf(ctx, at)
		return add(at, list, err)
	}
	switch len(v.args) {
	case 0:
		err = v.withEither(ctx, ":/", func(top mirror.End, at remote.Location) error {
			return volumepath.EachVolume(ctx, top.Client, top.Client.Export().Path, (*pb.VolumeFeatures).GetMirrors, func(dir string) error {
				if err := addAll(mirror.End{Client: top.Client, Path: dir, Name: nameOf(at.Master, dir)}); !mirror.IsRefusal(err) {
					return err
				}
				return nil // it has no mirror
			})
		})
		all = joinEnds(all)
	case 1:
		err = v.withOne(ctx, addAll)
	default:
		err = v.withBoth(ctx, false, func(source, target mirror.End) error {
			list, err := mirror.PairStatus(ctx, source, target)
			return add(target, list, err)
		})
	}
	if v.asJSON || len(all) == 0 && err != nil {
		return output.FinishJSON(v.out, v.asJSON, statusRows(all), err)
	}
	table := output.Table(v.out)
	if len(all) == 0 {
		fmt.Fprintln(table, "no volume has a mirror")
	}
	for i, s := range all {
		if i > 0 {
			fmt.Fprintln(table)
		}
		for _, line := range statusLines(s.at, s.Status) {
			fmt.Fprintf(table, "%s\t%s\n", line[0], output.Printable(line[1]))
		}
	}
	return errors.Join(err, table.Flush())
}

// joinEnds lists a mirror within one cluster once, as its target knows it.
func joinEnds(all []endStatus) []endStatus {
	var joined []endStatus
	for _, s := range all {
		i := slices.IndexFunc(all, func(other endStatus) bool {
			cluster := s.at.Client.Cluster().String()
			return s.PeerCluster == cluster && other.PeerCluster == cluster && other.Volume == s.PeerVolume && other.PeerVolume == s.Volume &&
				(other.Role == pb.Mirror_SOURCE) != (s.Role == pb.Mirror_SOURCE)
		})
		if i >= 0 && s.Role == pb.Mirror_SOURCE {
			continue
		} else if i >= 0 {
			s.LostAtSource, s.Fault = all[i].LostAtSource, cmp.Or(s.Fault, all[i].Fault)
		}
		joined = append(joined, s)
	}
	return joined
}

func ends(at mirror.End, s mirror.Status) (source, target string) {
	if s.Role == pb.Mirror_SOURCE {
		return at.Name, s.Peer
	}
	return s.Peer, at.Name
}

func statusRows(list []endStatus) (rows []map[string]any) {
	for _, s := range list {
		source, target := ends(s.at, s.Status)
		rows = append(rows, map[string]any{
			"source": output.Shown(source), "target": output.Shown(target),
			"role": strings.ToLower(s.Role.String()), "snapshot": s.Snapshot,
			"time": time.Unix(0, s.UnixNs).UTC(), "lag_seconds": float64(s.LagMs) / 1000, "late": diagnosis.MirrorIsLate(s.Mirror),
			"every_seconds": s.EverySeconds, "keep": s.Keep, "snapshots": s.Rounds,
			"in_round": len(s.Round) > 0 && s.Role != pb.Mirror_PROMOTED || s.Next != 0, "running_on": s.Holder, "fault": s.Fault,
			"state": s.State(), "lost_at_source": s.LostAtSource, "lost_at_target": s.LostAtTarget,
		})
	}
	return rows
}

func statusLines(at mirror.End, s mirror.Status) [][2]string {
	source, target := ends(at, s)
	lines := [][2]string{{"source", source}, {"target", target}, {"state", s.State()}}
	add := func(wanted bool, name, value string) {
		if wanted {
			lines = append(lines, [2]string{name, value})
		}
	}
	active := s.Role == pb.Mirror_SOURCE || s.Role == pb.Mirror_TARGET
	add(active, "lag", diagnosis.MirrorLag(s.Mirror))
	add(s.Snapshot != "", "last round", fmt.Sprintf("%s, as of %s", s.Snapshot, time.Unix(0, s.UnixNs).Format(timeFormat)))
	add(active && s.EverySeconds > 0, "interval", proto.FormatDuration(time.Duration(s.EverySeconds)*time.Second))
	add(s.Role == pb.Mirror_TARGET, "rounds kept", fmt.Sprintf("%d of at most %d", s.Rounds, mirror.MostRounds(s.Keep)))
	add(s.Role == pb.Mirror_TARGET && s.Holder != "", "running on", s.Holder)
	add(s.Role == pb.Mirror_TARGET && s.Holder == "" && s.Fault == "", "running on", "no host") // after a fault it may be waiting
	add(s.LostAtTarget > 0, "lost at target", "data of "+output.Counted(uint64(s.LostAtTarget), "file"))
	add(s.LostAtSource > 0, "lost at source", "data of "+output.Counted(uint64(s.LostAtSource), "file"))
	add(s.Fault != "", "last error", s.Fault)
	return lines
}
