// Package share divides a limited resource among users, so that none can take it from the others.
//
// A user may have at most as much as is left free (the dynamic threshold of packet buffers). So one
// user gets half, a second greedy one a quarter, and a modest user finds room even after many.
//
// Nothing here blocks or takes a lock.
package share
