// Command load is the light workload that test/machines runs on its hosts.
//
//	load write DIR        writes until standard input ends, and prints the count of synced rounds
//	load check DIR COUNT  verifies that many rounds
//
// A round writes a new file, and appends to a log that stays open.
package main
