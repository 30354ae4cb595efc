// Package volumepath has what the commands about volumes share: it resolves their PATH operand,
// turns to its mount for a user without credentials, and tells the user when a directory has
// become a volume.
package volumepath
