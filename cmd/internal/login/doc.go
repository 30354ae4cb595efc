// Package login moves root's mounts out of the login that makes them, on hosts that run systemd.
//
// A shutdown stops logins in no order with services. A mount that ended with its login would leave
// them writing to the directory below it. So the mount gets a scope of its own that systemd never
// stops. It ends when it is unmounted, which systemd does after the services that need it.
//
// A process in a service or a mount unit stays there, because that unit supervises and limits it.
//
// The package has no state and no locks. Leave blocks for at most half a minute.
package login
