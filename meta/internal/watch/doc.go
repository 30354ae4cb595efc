// Package watch knows the clients and chunkservers that keep a Masters.Watch stream to this master.
// They keep one to every master, leader or not, so the streams show which masters they can reach,
// and bring news to masters that they no longer work for.
//
// Time is counted in calls of Table.Sample, so a pause of this process silences nobody.
//
// Table.mu is a leaf, and nothing blocks.
package watch
