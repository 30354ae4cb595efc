package share

// Usage is how much each user has. The zero value is empty.
type Usage struct {
	total  int
	byUser map[uint32]int
}

// Total is what all users have together.
func (u *Usage) Total() int { return u.total }

// Of is what one user has.
func (u *Usage) Of(user uint32) int { return u.byUser[user] }

// Allows reports whether a user may take more of a resource with this limit.
func (u *Usage) Allows(user uint32, more, limit int) bool {
	return u.byUser[user]+more <= limit-(u.total+more)
}

// Add counts what a user has taken, or with a negative n given back.
func (u *Usage) Add(user uint32, n int) {
	if u.byUser == nil {
		u.byUser = map[uint32]int{}
	}
	u.total += n
	if u.byUser[user] += n; u.byUser[user] == 0 {
		delete(u.byUser, user)
	}
}
