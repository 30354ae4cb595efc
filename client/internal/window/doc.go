// Package window sizes batches that grow while a prediction keeps coming true: read-ahead,
// directory prefetch, chunk assignment and inode reservation.
//
// The caller stores the current size and sets it to zero when the prediction fails. The package
// has no state and never blocks.
package window
