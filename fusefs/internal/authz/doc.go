// Package authz gives the master the credentials under which the kernel has permitted a request.
//
// The kernel checks permissions first, and the master checks them again. The Authorizer adds the
// supplementary groups and capabilities that a request does not carry. Where ID-mapped mounts are
// allowed it adds the user and group too, translated by the mapping that the caller sees.
//
// # Invariants
//
//   - A capability counts only over an inode's present owner, not the one that the kernel cached.
//     So does ownership, even for root (review.go).
//   - An ID mapping never opens a closed snapshot.
//   - In a snapshot, only a verified capability waives the present permissions of a file.
//   - An outdated cache entry may cost a second RPC, but causes no refusal.
//
// threadCache.mu is a leaf and is not held while /proc is read. Calls block like the backend's.
package authz
