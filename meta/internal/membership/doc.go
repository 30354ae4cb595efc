// Package membership is the leader's management of the group of masters: admitting, promoting and
// removing members, handing over the leadership, and scheduling the comparison of their states.
//
// # Invariants
//
//   - One change is in progress at a time, and it adds, promotes or removes one member.
//   - A member votes only after it has caught up as a learner.
//   - No change is proposed unless a majority of the resulting voters has just answered.
//   - A leader never removes itself: it hands over first.
//
// # Locks and blocking
//
// Service.turn is held across a change, including the waits for members and for the log. It is taken
// before the lock of security.Service.
package membership
