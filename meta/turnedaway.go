package meta

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	maxTurnedAway = 256              // remembered at once
	refusedFor    = 30 * time.Second // a chunkserver that wants in asks again sooner
)

// turnedAway are the chunkservers that were not taken in of late: an operator looks for them
// at the master.
type turnedAway struct {
	mu   sync.Mutex
	list map[string]refusal // by address
}

type refusal struct {
	reason string
	at     time.Time
}

// note takes a refusal in, and tells whether it is news.
func (r *turnedAway) note(address string, err error, now time.Time) (news bool) {
	reason := err.Error()
	var e *proto.Error
	if errors.As(err, &e) && e.Detail != "" {
		reason = e.Detail
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expire(now)
	known, ok := r.list[address]
	if !ok && len(r.list) >= maxTurnedAway {
		return false
	}
	if r.list == nil {
		r.list = map[string]refusal{}
	}
	r.list[address] = refusal{reason, now}
	return !ok || known.reason != reason
}

// forget is for who was taken in.
func (r *turnedAway) forget(address string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.list, address)
}

// expire needs mu.
func (r *turnedAway) expire(now time.Time) {
	maps.DeleteFunc(r.list, func(_ string, one refusal) bool { return now.Sub(one.at) > refusedFor })
}

func (r *turnedAway) status(now time.Time) (list []*pb.RefusedNode) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expire(now)
	for _, address := range slices.Sorted(maps.Keys(r.list)) {
		list = append(list, &pb.RefusedNode{Address: address, Reason: r.list[address].reason})
	}
	return list
}
