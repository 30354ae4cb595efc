package main

import (
	"errors"
	"testing"
)

func TestJobsTakeTurnsUntilOneFails(t *testing.T) {
	for failure, want := range map[error]string{nil: "abcaBcaCA", errors.New("failed"): "abcaBCA"} {
		var order string
		newJob := func(step, end string, steps int, err error) job {
			return func(endTurn func() bool) error {
				for range steps {
					if order += step; !endTurn() {
						break
					}
				}
				order += end
				return err
			}
		}
		err := takeTurns([]job{newJob("a", "A", 3, nil), newJob("b", "B", 1, failure), newJob("c", "C", 2, nil)})
		if order != want || !errors.Is(err, failure) {
			t.Errorf("got %s and %v, want %s and %v", order, err, want, failure)
		}
	}
}
