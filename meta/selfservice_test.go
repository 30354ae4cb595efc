package meta

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// trashed turns the trash on, and returns an item that restores a file of exportUser that was in
// dir.
func (e *exported) trashed(dir uint64, name string) *pb.UntrashItem {
	ctx, api := e.t.Context(), pb.NewTrashClient(e.conn)
	must[*pb.SetTrashReply](e.t)(api.SetTrash(ctx, &pb.SetTrashRequest{Path: []byte("/"), Setting: &pb.TrashSetting{KeepNs: int64(time.Hour)}}))
	e.add(dir, name, 0o644, exportUser)
	e.expect(e.admin, "Unlink", &pb.UnlinkRequest{Parent: dir, Name: []byte(name)}, proto.OK)
	all := must[*pb.ListTrashReply](e.t)(api.ListTrash(ctx, &pb.ListTrashRequest{Place: &pb.TrashPlace{Top: 1}})).Entries
	return &pb.UntrashItem{Inode: all[len(all)-1].Inode, Sequence: all[len(all)-1].Sequence, Parent: dir, Name: []byte(name)}
}

func TestARelayedRestoreStaysWithinReach(t *testing.T) {
	withExport(t, func(t *testing.T, e *exported) {
		mkdir := func(parent uint64, name string, mode uint32) uint64 {
			dir := e.admin.mkdir(parent, name).Attr.Inode
			e.chmod(dir, mode, 0)
			return dir
		}
		top := mkdir(e.in, "top", 0o777)
		hidden := mkdir(mkdir(top, "private", 0o700), "open", 0o777)
		unlisted := mkdir(mkdir(top, "unlisted", 0o711), "open", 0o777)
		moved := func(item *pb.UntrashItem, to uint64) *pb.UntrashItem { item.Parent = to; return item }
		for name, c := range map[string]struct {
			item    *pb.UntrashItem
			allowed bool
		}{
			"in the top":                  {e.trashed(top, "a"), true},
			"below an unlisted directory": {e.trashed(unlisted, "b"), true},
			"to above the top":            {moved(e.trashed(top, "c"), e.in), false},
			"from above the top":          {moved(e.trashed(e.in, "d"), top), false},
			"to a private directory":      {moved(e.trashed(top, "e"), hidden), false},
			"from a private directory":    {moved(e.trashed(hidden, "f"), top), false},
		} {
			req := &pb.UntrashRequest{Caller: &pb.Caller{Uid: exportUser, Gid: exportUser}, Place: &pb.TrashPlace{Top: top}, Items: []*pb.UntrashItem{c.item}}
			replies := []*pb.UntrashReply{must[*pb.UntrashReply](t)(pb.NewPreviewsClient(e.conn).PreviewUntrash(t.Context(), req))}
			for range 2 { // the second is a retransmission
				replies = append(replies, must[*pb.UntrashReply](t)(pb.NewSelfServiceClient(e.conn).UntrashBelow(t.Context(), req)))
			}
			for i, reply := range replies {
				if kind := proto.Kind(reply.Failures[0].Kind); (kind == proto.OK) != c.allowed {
					t.Errorf("%s, call %d: %v", name, i, kind)
				}
			}
		}
	})
}

func TestAJobIsRecordedOnce(t *testing.T) {
	withExport(t, func(t *testing.T, e *exported) {
		ctx, api, place := t.Context(), pb.NewTrashClient(e.conn), &pb.TrashPlace{Top: e.in, Path: []byte("x")}
		for _, name := range []string{"a", "b"} {
			req := &pb.UntrashRequest{Place: place, Job: 1, Items: []*pb.UntrashItem{e.trashed(e.in, name)}}
			must[*pb.UntrashReply](t)(api.Untrash(ctx, req))
		}
		for _, after := range []uint64{7, 8, 0, 9} { // the first only claims to continue
			must[*pb.PurgeTrashReply](t)(api.PurgeTrash(ctx, &pb.PurgeTrashRequest{Place: place, After: after}))
		}
		for text, want := range map[string]uint64{"restored /in/x from the trash": 1, "purged the trash of /in/x": 2} {
			var got uint64
			for _, event := range e.master.events.List() {
				if strings.Contains(event.Detail, text) {
					got += event.Count
				}
			}
			if got != want {
				t.Errorf("%d events say %q, want %d: %v", got, text, want, e.master.events.List())
			}
		}
	})
}

func TestScheduleAtATimeOfDay(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		rule := &pb.SnapshotSchedule{EverySeconds: 86400, Keep: 1, At: "01:01", Zone: "Europe/Berlin"}
		must[*pb.SetScheduleReply](t)(pb.NewSchedulesClient(c.conn).SetScheduleAt(c.t.Context(), &pb.SetScheduleAtRequest{Path: []byte("/"), Rule: rule}))
		time.Sleep(10 * time.Second)
		again := &pb.SetScheduleRequest{Path: []byte("/"), EverySeconds: 86400, Keep: 5} // it keeps the time
		must[*pb.SetScheduleReply](t)(pb.NewSnapshotAdminClient(c.conn).SetSchedule(c.t.Context(), again))
		time.Sleep(2 * time.Minute) // fake time began at midnight in UTC
		if got, want := c.snapshotNames(), []string{"auto-1d-2000-01-01-000000", "auto-1d-2000-01-01-000100"}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}
