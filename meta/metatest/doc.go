// Package metatest changes the directory of a stopped master without a log, so that tests can make
// millions of files in seconds.
package metatest
