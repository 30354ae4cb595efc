package controller

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	maxCreations = 256
	answerWithin = 5 * time.Second  // less than the sidecars' time-out
	keepFailure  = 15 * time.Minute // longer than their delay between retries
)

// creations runs the jobs that may outlast a call, as a clone of many files does.
type creations struct {
	ctx context.Context
	log *slog.Logger

	mu     sync.Mutex
	byRoot map[string]*creation
}

type creation struct {
	done chan struct{}
	err  error
}

func newCreations(ctx context.Context, log *slog.Logger) *creations {
	return &creations{ctx: ctx, log: log, byRoot: map[string]*creation{}}
}

// run starts work, unless that of an earlier call is running or has failed unseen, and waits a while.
func (t *creations) run(ctx context.Context, root string, work func(context.Context) error) error {
	job, err := t.start(root, work)
	if err != nil {
		return err
	}
	select {
	case <-job.done:
		t.forget(root, job)
		return job.err
	case <-ctx.Done():
	case <-time.After(answerWithin):
	}
	return status.Errorf(codes.Aborted, "%q is still being created", root)
}

func (t *creations) start(root string, work func(context.Context) error) (*creation, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if job := t.byRoot[root]; job != nil {
		return job, nil
	}
	if len(t.byRoot) >= maxCreations {
		return nil, status.Errorf(codes.Aborted, "%d other volumes are being created", maxCreations)
	}
	job := &creation{done: make(chan struct{})}
	t.byRoot[root] = job
	go func() {
		defer close(job.done)
		if job.err = work(t.ctx); job.err == nil {
			t.forget(root, job) // the cluster has the answer
			return
		}
		t.log.Warn("cannot create a volume", "path", root, "error", job.err)
		time.AfterFunc(keepFailure, func() { t.forget(root, job) })
	}()
	return job, nil
}

func (t *creations) forget(root string, job *creation) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byRoot[root] == job {
		delete(t.byRoot, root)
	}
}
