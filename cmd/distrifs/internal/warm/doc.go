// Package warm is the command 'distrifs warmup'. It walks trees through a mount and has the mount
// fetch each file into its disk cache; see internal/warmup. No data passes through the command.
//
// A walk holds no list of files, so it counts, loads and checks in separate passes.
package warm
