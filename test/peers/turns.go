package main

import (
	"errors"
	"iter"
)

// job calls endTurn to let the other jobs run. If that returns false, it must clean up and return.
type job func(endTurn func() bool) error

// takeTurns runs jobs in rotation, one at a time, until all have ended or one fails.
func takeTurns(jobs []job) (err error) {
	var queue []func() (struct{}, bool)
	for _, j := range jobs {
		resume, stop := iter.Pull(func(yield func(struct{}) bool) {
			failure := j(func() bool { return yield(struct{}{}) })
			err = errors.Join(err, failure)
		})
		defer stop()
		queue = append(queue, resume)
	}
	for ; len(queue) > 0 && err == nil; queue = queue[1:] {
		if _, more := queue[0](); more {
			queue = append(queue, queue[0])
		}
	}
	return err
}
