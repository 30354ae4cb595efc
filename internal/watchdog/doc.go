// Package watchdog detects slow requests in a server whose reader also serves them, so that another
// goroutine can take over the reading.
//
// Most requests take microseconds, and each check costs a wake-up of about the same length. So the
// watchdog checks once shortly after a request arrives, again while a request is being served, and
// then sleeps until the next request.
//
// A server calls Touch after the request has become visible to the check, so no request is missed.
// Run calls the check, and blocks as long as the check does.
package watchdog
