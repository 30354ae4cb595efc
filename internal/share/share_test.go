package share

import "testing"

func TestEachGreedyUserLeavesHalf(t *testing.T) {
	var u Usage
	for user, want := range []int{32, 16, 8, 4, 2, 1, 0} {
		for u.Allows(uint32(user), 1, 64) {
			u.Add(uint32(user), 1)
		}
		if got := u.Of(uint32(user)); got != want {
			t.Errorf("user %d got %d, want %d", user, got, want)
		}
	}
	if u.Add(0, -32); u.Total() != 31 || len(u.byUser) != 5 || !u.Allows(6, 16, 64) {
		t.Errorf("after the first user has left: %+v", u)
	}
}
