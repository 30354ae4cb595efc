// Package background marks the contexts of work that no client waits for, such as repair. The mark
// travels with the master's commands and with data requests, and each disk paces what carries it.
//
// A client may come to wait for such work after all. The work is then promoted, and continues at
// full speed.
package background
