// Package machines runs the Debian package on hosts with systemd. `make test-machines` runs it, in
// three labs that each begin by following docs/GETTING-STARTED.md:
//   - "current" reboots the hosts, cuts their power, and boots with the masters late and with a disk
//     missing. Its server3 is a Debian guest in QEMU, with its own kernel, disks and logins, and needs
//     no KVM. All other hosts are containers, because three emulated guests on two cores miss the
//     cluster's timeouts.
//   - "tasks" takes each task of docs/HOSTS.md while a client writes: list, service, reinstall, move a
//     disk, replace, start over and retire. A dry run or a refusal must change nothing on any host, and
//     a command that was killed must finish when it is repeated.
//   - "upgrade" starts with the latest release and its guide, and upgrades one host after another.
//
// No call of a writer may fail. After each scenario, every write that fsync has acknowledged must be
// intact on another host, health must return to OK, and no unit may have failed. No shutdown may fail
// or time out. A power cut loses each host's page cache, but nothing that it has sent to a disk.
//
// The hosts' network leads nowhere, and they end with the test. Their disks, console logs and, after
// a failure, journals stay in bin/machines/labs. A run of "current" that leaves out the scenario Guide
// continues on those disks, with the newly built package. The other labs start anew in every run.
package machines
