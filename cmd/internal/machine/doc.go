// Package machine tells the programs how much memory and how many descriptors they may use. It has
// no state and no locks, and reads only /proc and the cgroup filesystem.
package machine
