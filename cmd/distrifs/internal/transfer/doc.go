// Package transfer implements cp and cat, the commands that move file contents.
//
// One goroutine walks the sources and owns the copier's maps. A bounded number of others copy
// regular files or finish directories, and share only the progress bar and the failure counters. A
// directory gets its final attributes after everything below it has. The attributes of a remote
// source are those of its directory's listing.
package transfer
