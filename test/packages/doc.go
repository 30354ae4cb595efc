// Package packages builds the packages with `make dist` and uses them as an operator does: on hosts
// that run systemd, by typing the commands of docs/GETTING-STARTED.md. With the tag slow,
// it also follows docs/GATEWAYS.md, and the automounters of docs/MOUNTING.md.
// Other tests clone the project and type the commands of the README, as a newcomer does.
//
// A host is a container. It sees this machine's /usr, /etc and /var through overlays whose changes
// go to memory, and neither the checkout nor any network but that of the other hosts.
package packages
