// Package transfer implements cp and cat, the commands that move file contents.
//
// One goroutine walks the sources and owns the copier's maps. A bounded number of others copy
// regular files or finish directories, and share only the progress bar and the failure counters. A
// directory gets its final attributes after everything below it has. The walk takes a remote
// source's attributes from its directory's listing; a file's copy gets its present ones. A listing of
// the destination decides only what to skip and what to copy alone.
package transfer
