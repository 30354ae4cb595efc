// Package files implements the commands that list and change the namespace without a mount: ls,
// stat, du, df, mkdir, mv and rm. If one operand fails, the others are still processed.
package files
