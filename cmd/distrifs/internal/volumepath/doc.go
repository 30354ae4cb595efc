// Package volumepath has what the commands about volumes share: it resolves their PATH operand,
// and tells the user when a directory has become a volume.
package volumepath
