// Package machines runs the Debian package on three hosts with systemd. It follows
// docs/GETTING-STARTED.md, reboots them, cuts their power, boots with the masters late and with a
// disk missing, and upgrades from the latest release. `make test-machines` runs it.
//
// After each scenario, every write that fsync has acknowledged must be intact on another host,
// health must return to OK, and no unit may have failed. No shutdown may fail or time out.
//
// server3 is a Debian guest in QEMU, with its own kernel, disks and logins, and needs no KVM. The
// other two are containers, because three emulated guests on two cores miss the cluster's timeouts.
// A power cut loses each host's page cache, but nothing that it has sent to a disk.
//
// The hosts' network leads nowhere, and they end with the test. Their disks, console logs and, after
// a failure, journals stay in bin/machines/labs. A run that leaves out the scenario Guide continues
// on those disks, with the newly built package.
package machines
