package meta

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/distrifs/distrifs/internal/webpage"
	"github.com/distrifs/distrifs/meta/internal/quota"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/proto/pb"
)

func (s pageSource) Locks() (reply *pb.ListLocksReply, err error) {
	err = inquiryServer{master: s.master}.inquire(context.Background(), func(ctx context.Context, t *term) (err error) {
		reply, err = t.listLocks(ctx, nil, webpage.MaxRows)
		return err
	})
	return reply, err
}

func (s pageSource) Inventory() (in webpage.Inventory, err error) {
	err = inTerm(s.master, func(t *term) error {
		var largest []uint32
		largest, in.AllVolumes = largestVolumes(t.store, webpage.MaxRows)
		in.Schedules, in.AllSchedules = t.snapshots.Schedules(webpage.MaxRows)
		t.store.Read(func(st *state.State) {
			counts := map[uint32]int{}
			for _, info := range slices.Backward(st.Snapshots()) {
				if info.Phase != state.SnapshotReady {
					continue
				}
				counts[info.Volume]++
				if in.AllSnapshots++; len(in.Snapshots) < webpage.MaxRows {
					in.Snapshots = append(in.Snapshots, webpage.Snapshot{
						ID: uint64(info.ID), VolumeID: info.Volume, Volume: quota.PathOf(st, info.Volume, nil),
						Name: info.Name, Rule: info.Rule, Age: s.master.cfg.Now().Sub(time.Unix(info.Time.Sec, 0)),
					})
				}
			}
			for _, id := range largest {
				tree := st.Tree(id)
				trash, _ := st.TrashSetting(id)
				in.Volumes = append(in.Volumes, webpage.Volume{
					ID: id, Path: quota.PathOf(st, id, nil), Files: tree.Files, Bytes: tree.Bytes, Snapshots: counts[id], TrashKeep: trash.Keep,
				})
			}
		})
		return nil
	})
	return in, err
}

// largestVolumes reads the volumes in batches, so that changes go on in between.
func largestVolumes(s *store.Store, most int) (ids []uint32, all int) {
	type sized struct {
		id    uint32
		bytes uint64
	}
	var list []sized
	for from, more := uint32(0), true; more; {
		s.Read(func(st *state.State) {
			more = false
			for v := range st.Volumes(from) {
				if more = len(list) == most+store.ScanBatch; more {
					from = v.ID
					return
				}
				list, all = append(list, sized{v.ID, st.Tree(v.ID).Bytes}), all+1
			}
		})
		slices.SortStableFunc(list, func(a, b sized) int { return cmp.Compare(b.bytes, a.bytes) })
		list = list[:min(len(list), most)]
	}
	for _, v := range list {
		ids = append(ids, v.id)
	}
	return ids, all
}
