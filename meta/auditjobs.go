package meta

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/distrifs/distrifs/meta/internal/activity"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Removing a volume, purging the trash and restoring from it are jobs: series of calls. A master
// records the first call of a job that it sees, so an interrupted job leaves a trace too, and no
// client can hide one by claiming that it continues.

const (
	maxAuditedJobs = 1024
	// After jobPause without a call, the next one starts a new job.
	jobPause = time.Minute
)

// auditedJob describes the job that a call is a part of.
type auditedJob struct {
	path    string         // in the cluster
	id      string         // tells it from the other jobs of the session
	begins  bool           // the call is known to be its first
	failure error          // nil if the call has done some of its work
	user    activity.Actor // Operator, unless any user can cause it
	silent  bool           // the call is not worth a record
}

// job returns nil for a call that stands alone.
func (c auditedCall) job(err error) *auditedJob {
	switch req := c.req.(type) {
	case *pb.RemoveTreeRequest:
		return &auditedJob{path: c.pathIn(req.Parent, req.Name), id: fmt.Sprint(req.Inode), failure: err, silent: !req.Volume}
	case *pb.PurgeTrashRequest:
		at := c.pathIn(req.Place.GetTop(), req.Place.GetPath())
		j := &auditedJob{path: at, id: fmt.Sprint(req.Caller.GetUid(), at), begins: req.After == 0, failure: err}
		if c.method == pb.SelfService_PurgeOwn_FullMethodName {
			j.user = activity.Client
		}
		return j
	case *pb.UntrashRequest:
		j := &auditedJob{failure: err, user: activity.User, silent: len(req.Items) == 0}
		if j.id = fmt.Sprint(req.Caller.GetUid(), req.Job); req.Place != nil {
			j.path = c.pathIn(req.Place.Top, req.Place.Path)
			j.id += j.path
		} else if !j.silent { // a request without a place is still audited
			j.path = c.pathIn(req.Items[0].Parent, req.Items[0].Name)
		}
		reply, _ := c.reply.(*pb.UntrashReply)
		restored := func(f *pb.Failure) bool { return f.Kind == uint32(proto.OK) }
		if failures := reply.GetFailures(); len(failures) > 0 && !slices.ContainsFunc(failures, restored) {
			j.failure = proto.FromFailure(failures[0])
		}
		return j
	}
	return nil
}

// pathIn returns the path in the cluster of something below a directory.
func (c auditedCall) pathIn(dir uint64, below []byte) string {
	var top string
	var named bool
	if c.master.store.Read(func(st *state.State) { top, named = st.PathBelow(proto.RootInode, proto.InodeID(dir)) }); !named {
		top = wire.InodeName(dir)
	}
	full := path.Join(cmp.Or(top, "/"), string(below))
	return full[:min(len(full), maxAuditedPath)]
}

// onJob ends the object with the path of the call's job.
func onJob(verb, past, object string) auditRule {
	return func(c auditedCall) action {
		return action{verb, past, fmt.Sprintf("%s %.300s", object, c.job(nil).path)}
	}
}

func describeUntrash(c auditedCall, req *pb.UntrashRequest) action {
	return action{"restore", "restored", fmt.Sprintf("%.300s from the trash, as user %d", c.job(nil).path, req.Caller.GetUid())}
}

func describeOwnPurge(c auditedCall, req *pb.PurgeTrashRequest) action {
	return action{"purge", "purged", fmt.Sprintf("the trash of %.300s, as user %d", c.job(nil).path, req.Caller.GetUid())}
}

func describeLock(c auditedCall, req *pb.LockVolumeRequest) action {
	if req.Restores != "" {
		return action{"restore", "began to restore", fmt.Sprintf("%s to the snapshot %.300q", c.path(), req.Restores)}
	}
	return action{"lock", "locked", "the volume " + c.path()}
}

// recentJobs remembers the jobs that have been recorded. The zero value is ready. Its mutex is a
// leaf.
type recentJobs struct {
	mu   sync.Mutex
	last *simplelru.LRU[jobKey, time.Time]
}

type jobKey struct {
	who, method, id string
	session         proto.SessionID
	failed          bool // a job's first failure gets a record of its own
}

// isNew notes a call, and reports whether it needs a record.
func (r *recentJobs) isNew(c auditedCall, j *auditedJob, now time.Time) bool {
	if j.silent {
		return false
	}
	key := jobKey{entryOf(c.ctx).Who(), c.method, j.id, sessionOf(c.req), j.failure != nil}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last == nil {
		r.last, _ = simplelru.NewLRU[jobKey, time.Time](maxAuditedJobs, nil) // the size is valid
	}
	last, known := r.last.Get(key)
	r.last.Add(key, now)
	return j.begins || !known || now.Sub(last) > jobPause
}
